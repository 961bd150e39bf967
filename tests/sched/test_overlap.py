"""Calls with `calls_per_process` hold one slot, and one share of resources and quota, for each process."""

import random
from collections import Counter

import pytest

from tests.fsm.invariants import validate
from tests.sched.test_waiting import Tasks
from tests.sched.world import World, job
from titan.api.jobs import AssignAttempt, FinishAttempt
from titan.api.runs import SubmitRun
from titan.api.states import SHARED_CRASH, JobState
from titan.api.teams import SetTeam
from titan.api.waits import RecallSlot
from titan.api.workers import DescribeWorker
from titan.fsm.kernel.slices import at_once
from titan.sched.pools.backlog import backlogs
from titan.spec.model import Call, Concurrency, JobSpec, Rate


def calls(count, *, width=3, name="c", **fields):
    fields = {"call": Call("m", name, keep_warm_ms=1000), "edition": 3, "retries": 0} | fields
    return [JobSpec(id=f"{name}{n}", calls_per_process=width, **fields) for n in range(count)]


def processes(world):
    validate(world.state)
    found = Counter((live.worker, live.process) for live in world.state.attempts.values())
    return sorted(found.values())


def test_a_process_is_filled_before_another_takes_a_slot_also_after_a_failover():
    world = World()
    world.join("w", slots=3, memory_mb=200)
    run = world.submit(*calls(4, resources={"memory_mb": 100}))
    world.plan()
    assert processes(world) == [1, 3]
    world.planner = world.rebuilt()
    for _ in range(7):  # Each is a run of its own, as detached calls are.
        world.submit(*calls(1, resources={"memory_mb": 100}))
    world.plan()
    assert processes(world) == [3, 3]
    assert [backlog.count for backlog in at_once(backlogs(world.planner))] == [2]
    world.end(run, "c0")
    assert len(world.plan()) == 1
    assert (world.state.workers["w"].busy, world.state.workers["w"].used) == (2, {"memory_mb": 200})


def test_the_state_machine_refuses_a_call_for_a_full_process():
    world = World()
    world.join("w")
    run = world.submit(*calls(4))
    world.plan()
    assert world.apply(AssignAttempt(run=run, job="c3", worker="w")).code == "worker_busy"


@pytest.mark.parametrize(
    ("fields", "quota", "expected"),
    [
        ({}, {"slots": 2}, [3, 3]),
        ({"concurrency": (Concurrency(key="k", limit=4),)}, {}, [1, 3]),
        ({"rates": (Rate(name="r", limit=2, period_ms=1000),)}, {"slots": 1}, [2]),
    ],
)
def test_quotas_count_processes_and_other_limits_count_calls(fields, quota, expected):
    world = World()
    world.join("w", slots=8)
    world.must(SetTeam(name="default", quota=quota))
    world.submit(*calls(20, **fields))
    world.sleep(1)
    world.plan()
    assert processes(world) == expected


def test_after_a_crash_the_calls_run_apart_and_only_the_culprit_fails():
    world = World()
    world.join("w", slots=4)
    run = world.submit(*calls(3))
    world.plan()
    for attempt in list(world.state.attempts):
        world.must(FinishAttempt(attempt=attempt, exit_code=139, cause=SHARED_CRASH))
    world.submit(*calls(2))
    world.plan()
    assert processes(world) == [1, 1, 1, 2]
    world.end(run, "c0")
    world.end(run, "c1", exit_code=139)
    world.must(FinishAttempt(attempt=world.live(run, "c2").id, exit_code=1, cause=SHARED_CRASH))
    states = [world.job(run, f"c{n}").state for n in range(3)]
    assert states == [JobState.COMPLETED, JobState.FAILED, JobState.FAILED]


def test_a_crash_divides_a_large_group_until_the_culprit_is_alone():
    world = World()
    world.join("w", slots=4)
    run = world.submit(*calls(32, width=32))
    for expected in ([32], [8] * 4, [2] * 4, [1] * 2):
        world.planner = world.rebuilt()
        world.plan()
        assert processes(world) == expected
        crashed = world.live(run, "c0").process
        for live in list(world.state.attempts.values()):
            if live.process == crashed:
                world.must(FinishAttempt(attempt=live.id, exit_code=139, cause=SHARED_CRASH))
            else:
                world.end(run, live.job)
    states = [world.job(run, f"c{n}").state for n in range(32)]
    assert states == [JobState.FAILED] + [JobState.COMPLETED] * 31


def test_a_process_lends_its_slot_only_while_all_its_calls_wait():
    world = Tasks()
    world.join("w")
    world.begin(*calls(2))
    world.adds("c0", job("child"))
    world.lends("c0", "child")
    assert world.go() == []
    world.lends("c1", "child")
    assert world.go() == ["child"]
    for name in ("c0", "c1"):
        world.says(name, RecallSlot())
    assert world.go() == []
    world.end(world.run, "child")
    assert world.go() == ["c0", "c1"]


def test_a_stream_of_calls_does_not_keep_the_slot_from_an_earlier_job():
    world = World()
    world.join("w")
    world.submit(*calls(2))
    world.plan()
    other = world.submit(job("other"))
    for _ in range(6):
        world.submit(*calls(1))
        world.plan()
        world.sleep(1000)
        world.finish(min(world.state.attempts), us=3_000_000)
    assert world.job(other, "other").state is JobState.COMPLETED


def test_an_older_worker_gets_no_such_call():
    world = World()
    world.must(DescribeWorker(worker=world.join("w"), host="h", machine="m", ports=(0, 0), reads=9))
    run = world.submit(*calls(1))
    assert world.plan() == []
    assert world.apply(AssignAttempt(run=run, job="c0", worker="w")).code == "not_capable"


@pytest.mark.parametrize(
    "fields",
    [{"edition": 2}, {"width": 0}, {"width": 1001}, {"artifacts_out": ("a",)}, {"nodes": 2}],
)
def test_options_that_cannot_overlap_are_refused(fields):
    command = SubmitRun(run="r-1", name="pipe", jobs=tuple(calls(1, **fields)))
    assert World().apply(command).code == "invalid_job"


@pytest.mark.parametrize("seed", range(12))
def test_random_histories_overbook_nothing_and_end(seed):
    dice, world = random.Random(seed), Tasks()
    world.join("w1", slots=2, memory_mb=100)
    world.join("w2")
    world.must(SetTeam(name="default", quota={"slots": 2} if seed % 2 else {}))
    jobs = [*calls(14), *calls(9, name="d", resources={"memory_mb": 60}), job("a"), job("b")]
    dice.shuffle(jobs)
    world.begin(*jobs)
    while live := list(world.state.attempts.values()):
        attempt, draw = dice.choice(live), dice.random()
        if attempt.lent is not None:
            world.says(attempt.job, RecallSlot())
        elif draw < 0.3:
            world.lends(attempt.job)
        elif draw < 0.4:
            world.planner = world.rebuilt()
        else:
            world.finish(attempt.id, us=10**6)
        world.go()
        validate(world.state)
        assert world.why(dice.choice(jobs).id).code
        assert all(worker.busy <= worker.slots for worker in world.state.workers.values())
        assert sum(worker.busy for worker in world.state.workers.values()) <= 3 - seed % 2
    assert {world.job(world.run, spec.id).state for spec in jobs} == {JobState.COMPLETED}
    assert {(load.used, load.lenders) for load in world.planner.fleet.loads.values()} == {(0, 0)}
    assert not world.planner.fleet.joinable
