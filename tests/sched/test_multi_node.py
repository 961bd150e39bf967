"""Placing multi-node jobs: all ranks at once on different workers, or none."""

from __future__ import annotations

import pytest

from tests.sched.world import World, job
from titan.api.runs import CancelRun
from titan.api.teams import SetTeam
from titan.api.workers import DescribeWorker, SetPool
from titan.fsm.kernel.slices import at_once
from titan.sched.pools.autoscale import decide
from titan.sched.pools.autoscale_inputs import FleetObserver
from titan.sched.why.unserved import unserved


@pytest.fixture
def world():
    made = World()
    for name in ("w1", "w2"):
        worker = made.join(name, slots=2)
        made.must(DescribeWorker(worker=worker, host=name, machine=name, ports=(31000, 31009)))
    return made


def whole(name="train", **fields):
    return job(name, nodes=2, resources={"slots": 2}, **fields)


def finish(world, run, name="train"):
    first = world.live(run, name).id
    world.finish(first + 1)
    world.finish(first)


def slots_used(world):
    return [load.used for load in world.planner.fleet.loads.values()]


def test_two_trainings_take_turns_instead_of_one_worker_each(world):
    busy = world.submit(job("a", resources={"slots": 2}), job("b", resources={"slots": 2}))
    world.plan()
    first, second = world.submit(whole(), name="one"), world.submit(whole(), name="two")
    world.end(busy, "a")
    assert world.plan() == []
    world.end(busy, "b")
    assert len(world.plan()) == 1
    running, waiting = (first, second) if world.job(first, "train").live else (second, first)
    world.planner = world.rebuilt()
    assert world.plan() == []
    finish(world, running)
    assert len(world.plan()) == 1
    finish(world, waiting)
    assert slots_used(world) == [0, 0]


def test_jobs_share_workers_but_the_ranks_of_one_job_do_not(world):
    world.submit(*[job(name, nodes=2) for name in "abc"])
    assert [(one.job, {one.worker, *one.peers}) for one in world.propose()] == [
        ("a", {"w1", "w2"}),
        ("b", {"w1", "w2"}),
    ]


@pytest.mark.parametrize("is_assigned_first", [False, True])
def test_a_cancellation_in_the_same_entry_frees_every_worker(world, is_assigned_first):
    run = world.submit(whole())
    (proposal,) = world.propose()
    commands = [proposal, CancelRun(run=run)]
    world.apply_entry(*commands[:: 1 if is_assigned_first else -1])
    world.planner.settled(proposal, accepted=is_assigned_first)
    assert slots_used(world) == [0, 0]


def test_a_quota_counts_all_ranks(world):
    world.must(SetTeam(name="default", quota={"slots": 3}))
    run = world.submit(job("a", nodes=2), job("b", nodes=2))
    assert [name for name, _ in world.plan()] == ["a"]
    world.finish(world.live(run, "a").id + 1)
    assert [name for name, _ in world.plan()] == ["b"]


def test_too_many_nodes_raise_an_alert_and_delay_nobody(world):
    world.submit(job("wide", nodes=3, priority=9), job("small"))
    assert [name for name, _ in world.plan()] == ["small"]
    assert list(unserved(world.state, world.planner)) == ["GENERAL, 3 nodes"]


def test_a_pool_grows_by_the_missing_workers_however_large_they_are(world):
    world.must(SetPool(name="big", provider="local", slots=64, workers_max=10))
    world.submit(job("wide", nodes=5))
    world.plan()
    observer = FleetObserver()
    at_once(observer.look(world.state, world.planner, now_ms=0))
    seen = at_once(observer.look(world.state, world.planner, now_ms=600_000))
    assert decide(seen).standings["big"].wanted == 3
