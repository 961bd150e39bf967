"""A fleet that is read in slices gives the placements and explanations of one that is read at once."""

import random

import pytest

from tests.counted import counted
from tests.sched.test_autoscale import member, pool, seen, waits
from tests.sched.world import World, job
from titan import limits
from titan.fsm.kernel.slices import at_once
from titan.sched.pools.autoscale import decide
from titan.sched.pools.backlog import backlogs
from titan.sched.why.explain import binding_of_lane
from titan.sched.why.survey import survey, whole
from titan.sched.workers import filters


@pytest.fixture(autouse=True)
def small_slices(monkeypatch):
    monkeypatch.setattr(limits, "WORKERS_PER_TURN", 3)
    monkeypatch.setattr(limits, "WHY_WORKERS_MAX", 1)
    monkeypatch.setattr("titan.sched.workers.fleet._SCANNED_AT_ONCE", 4)
    monkeypatch.setattr("titan.sched.planner.PLAN_WORK_MAX", 30)


def settle(world):
    while world.plan() or world.planner.is_behind:
        pass


def churned(seed):
    """Return a full fleet whose workers and jobs have come and gone between unfinished plans."""
    rng, world = random.Random(seed), World()
    for step in range(50):
        tags = ("GENERAL", "GPU")[: rng.randint(1, 2)]
        name = world.join(
            f"w{rng.randrange(99)}", slots=rng.randint(1, 3), tags=tags, mem=rng.randint(50, 99)
        )
        if step % 9 == 0:
            world.set_mode(name, "cordoned")
        sizes = ({"mem": rng.randint(50 - step, 110)} for _ in range(3))
        tag = rng.choice(("GENERAL", "GENERAL", "GPU", "NONE"))
        world.submit(
            *(job(f"j{n}", requirement=(tag,), resources=size) for n, size in enumerate(sizes))
        )
        world.plan()
        if step % 3 == 0 and world.state.attempts:
            world.finish(rng.choice(list(world.state.attempts)))
    world.submit(job("ranks", nodes=3), job("wide", resources={"slots": 3}))
    settle(world)
    return world


@pytest.mark.parametrize("seed", range(10))
def test_no_job_waits_beside_an_unreserved_worker_with_room(seed):
    planner = churned(seed).planner
    free = [load for load in planner.fleet.loads.values() if load.id not in planner.fleet.reserved]
    needs = [lane.need for lane in planner.queue.lanes.values() if lane.need.nodes == 1]
    assert needs
    assert all(filters.trace(load, need) for need in needs for load in free)
    listed = [load for alike in planner.fleet.kinds.values() for load in alike.values()]
    assert sorted(listed) == sorted(planner.fleet.loads.values())


@pytest.mark.parametrize("seed", range(10))
def test_a_sample_of_the_workers_gives_the_reason_that_all_give(seed):
    world = churned(seed)
    state, planner = world.state, world.planner
    for lane in planner.queue.lanes.values():
        sample = at_once(survey(state, planner.fleet, lane))
        assert len(sample) < sum(sample.values()) == len(state.workers)
        expected = binding_of_lane(state, planner, lane, sample=whole(planner.fleet))
        assert binding_of_lane(state, planner, lane, sample=sample) == expected


def test_no_plan_for_a_new_shape_grows_with_the_fleet():
    def longest_plan(workers):
        world = World()
        for number in range(workers):
            world.join(f"w{number}", mem=10)
        settle(world)
        world.submit(job("a", resources={"mem": 5}))
        calls = []
        while not world.state.attempts:
            calls.append(counted(world.plan)[1])
        return max(calls)

    assert longest_plan(300) < 1.2 * longest_plan(30)


def test_the_autoscaler_passes_over_lanes_that_empty_while_it_reads(monkeypatch):
    monkeypatch.setattr(limits, "BACKLOGS_PER_TURN", 1)
    world = World()
    world.submit(*(job(f"j{mem}", resources={"mem": mem}) for mem in (1, 2, 50)))
    reading = backlogs(world.planner)
    next(reading)
    world.join("w", slots=2, mem=10)
    settle(world)
    assert [backlog.need.others for backlog in at_once(reading)] == [(("mem", 50),)]


def test_the_autoscaler_does_not_compare_every_demand_with_every_worker():
    situation = seen(
        pool(workers_max=10_000, resources={"mem": 1000}),
        members=[member(f"w{number}") for number in range(1000)],
        backlogs=[waits(11, mem=mem) for mem in range(1, 401)],
        pending={"p": 200},
    )
    decisions, calls = counted(lambda: decide(situation))
    assert decisions.standings["p"].wanted == 400 * 11 // 2 - 200
    assert calls < 400 * 200


@pytest.mark.parametrize(("large", "demands"), [(100, 20), (300, 20), (300, 400)])
def test_the_autoscaler_counts_on_the_room_beside_large_jobs(large, demands):
    small = [waits(7 * large // demands, mem=mem) for mem in range(1, demands + 1)]
    situation = seen(
        pool(workers_max=10_000, slots=8, resources={"mem": 64_000}),
        backlogs=[waits(large, mem=40_000), *small],
    )
    assert decide(situation).standings["p"].wanted == large
