"""Workers with a time limit: what they get, and what `why` says about the rest."""

from __future__ import annotations

from typing import Any

import pytest

from tests.sched.agreement import disagreement
from tests.sched.world import World, job
from titan.api.blockers import BlockerKind
from titan.api.files import PublishCheckpoint
from titan.api.jobs import ReleaseAttempt
from titan.api.runs import SubmitRun
from titan.api.workers import JoinWorker, RecordLaunch, SetPool, SettleLaunch
from titan.fsm.kernel.slices import at_once
from titan.fsm.state.records import ENDING
from titan.ids import RunId, WorkerId
from titan.limits import SATURATED_MS
from titan.sched.explain_types import Why
from titan.sched.lookahead import foresee
from titan.sched.pools.autoscale import Decisions, decide
from titan.sched.pools.autoscale_inputs import FleetObserver
from titan.sched.why.explain import why
from titan.spec.manifest import Manifest

MINUTE = 60_000


def join(world: World, name: str, *, left_ms: int, slots: int = 1, launch: str = "") -> WorkerId:
    worker = WorkerId(name)
    world.must(
        JoinWorker(
            worker=worker,
            incarnation=1,
            capabilities=("GENERAL",),
            slots=slots,
            ends_ms=world.now_ms + left_ms,
            launch=launch,
            ephemeral=bool(launch),
        )
    )
    world.connect(worker)
    return worker


def ask(world: World, run: RunId, name: str) -> Why:
    found = world.state.runs[run], world.job(run, name)
    assert not disagreement(world.state, world.planner, *found)
    return why(world.state, world.planner, *found, now_ms=world.now_ms)


def interrupt(world: World, run: RunId, name: str, *, after_ms: int) -> None:
    world.sleep(after_ms)
    attempt = world.live(run, name)
    world.must(ReleaseAttempt(attempt=attempt.id, cause="left"))
    world.expire(attempt.worker)


def test_a_job_whose_timeout_outlasts_the_worker_waits_and_holds_up_nobody() -> None:
    world = World()
    run = world.submit(
        job("long", timeout_ms=11 * MINUTE), job("fits", timeout_ms=9 * MINUTE), job("unknown")
    )
    join(world, "w", left_ms=10 * MINUTE, slots=3)
    assert world.plan() == [("fits", "w"), ("unknown", "w")]
    answer = ask(world, run, "long")
    assert (answer.code, answer.blockers[0].kind) == ("time_limit", BlockerKind.TIME_LIMIT)
    assert answer.text.endswith("worker w has 10m left, and the job needs 11m")
    assert answer.change.proven
    assert "11m left" in answer.change.text
    world.join("permanent")
    assert world.plan() == [("long", "permanent")]


def test_time_left_shrinks_and_a_new_leader_knows_it() -> None:
    world = World()
    join(world, "w", left_ms=10 * MINUTE)
    world.sleep(2 * MINUTE)
    run = world.submit(job("a", timeout_ms=9 * MINUTE))
    assert world.plan() == []
    assert world.rebuilt().plan(now_ms=world.now_ms, limit=9) == []
    world.cancel(run, "a")
    world.sleep(8 * MINUTE)
    world.submit(job("unknown"))
    assert world.plan() == []


def test_an_estimate_beats_the_timeout_and_applies_to_jobs_that_are_already_queued() -> None:
    world = World()
    join(world, "w", left_ms=10 * MINUTE)
    run = world.submit(job("a1"), job("a2"), job("a3"), job("a4", timeout_ms=60 * MINUTE))
    assert world.plan() == [("a1", "w")]
    world.sleep(4 * MINUTE)
    world.end(run, "a1", us=4 * MINUTE * 1000)
    world.cancel(run, "a2")
    world.cancel(run, "a3")
    assert world.plan() == [("a4", "w")]
    other = world.submit(job("b1"), job("b2"), name="other")
    world.end(run, "a4")
    assert world.plan() == [("b1", "w")]
    world.sleep(4 * MINUTE)
    world.end(other, "b1", us=4 * MINUTE * 1000)
    assert world.plan() == []
    assert ask(world, other, "b2").code == "time_limit"


def test_a_preemptible_job_starts_whatever_its_timeout() -> None:
    world = World()
    join(world, "w", left_ms=MINUTE)
    world.submit(job("a", timeout_ms=60 * MINUTE, preemptible=True))
    assert world.plan() == [("a", "w")]


def test_a_job_that_was_interrupted_in_vain_needs_more_time_than_it_had() -> None:
    world = World()
    join(world, "first", left_ms=10 * MINUTE)
    run = world.submit(job("a", retries=0))
    world.plan()
    interrupt(world, run, "a", after_ms=10 * MINUTE)
    join(world, "same", left_ms=10 * MINUTE)
    assert world.plan() == []
    join(world, "longer", left_ms=11 * MINUTE)
    assert world.plan() == [("a", "longer")]


def test_a_job_that_saved_a_checkpoint_continues_on_any_worker() -> None:
    world = World()
    join(world, "first", left_ms=10 * MINUTE)
    run = world.submit(job("a", retries=0))
    world.plan()
    attempt = world.live(run, "a").id
    world.must(PublishCheckpoint(attempt=attempt, manifest=Manifest(), taken_ms=1))
    interrupt(world, run, "a", after_ms=10 * MINUTE)
    join(world, "second", left_ms=5 * MINUTE)
    assert world.plan() == [("a", "second")]
    interrupt(world, run, "a", after_ms=5 * MINUTE)  # without a new checkpoint
    join(world, "third", left_ms=5 * MINUTE)
    assert world.plan() == []


def test_lookahead_leaves_workers_with_a_time_limit_to_the_planner() -> None:
    world = World()
    join(world, "w", left_ms=MINUTE)
    world.plan()
    command = SubmitRun(run=RunId("r-1"), name="p", jobs=(job("a", timeout_ms=2 * MINUTE),))
    assert foresee(world.state, world.planner, command) == []


def test_affinity_ends_when_the_parents_worker_has_too_little_time() -> None:
    world = World()
    join(world, "w", left_ms=10 * MINUTE)
    run = world.submit(job("a"), job("b", "a", affinity=True, timeout_ms=5 * MINUTE))
    world.plan()
    world.end(run, "a")
    world.submit(job("busy", priority=9))
    assert world.plan() == [("busy", "w")]
    world.join("other")
    assert world.plan() == []
    world.sleep(6 * MINUTE)
    assert world.planner.wake_at_ms is not None
    assert world.plan() == [("b", "other")]


def decisions(world: World) -> Decisions:
    """What the autoscaler does once the queue has lasted."""
    observer = FleetObserver()
    assert world.plan() == []
    at_once(observer.look(world.state, world.planner, now_ms=world.now_ms))
    world.sleep(SATURATED_MS)
    return decide(at_once(observer.look(world.state, world.planner, now_ms=world.now_ms)))


def launch(world: World, name: str, *, left_ms: int) -> None:
    world.must(RecordLaunch(pool="p", launches=(name,)))
    join(world, name, left_ms=left_ms, slots=4, launch=name)


def set_pool(world: World, *, time_limit_ms: int = 60 * MINUTE, **fields: Any) -> None:
    world.must(SetPool(name="p", slots=4, cooldown_ms=0, time_limit_ms=time_limit_ms, **fields))


def test_a_pool_launches_a_fresh_worker_although_an_expiring_one_has_free_slots() -> None:
    world = World()
    set_pool(world, workers_max=2)
    launch(world, "old", left_ms=59 * MINUTE)
    world.sleep(40 * MINUTE)
    world.submit(job("a", timeout_ms=30 * MINUTE))
    assert [one.count for one in decisions(world).launches] == [1]


def test_a_full_pool_replaces_an_idle_worker_that_is_too_short_for_the_queue() -> None:
    world = World()
    set_pool(world, workers_min=1, workers_max=1)
    launch(world, "old", left_ms=59 * MINUTE)
    world.sleep(40 * MINUTE)
    assert decisions(world).retirements == ()
    world.submit(job("a", timeout_ms=30 * MINUTE))
    assert [one.worker for one in decisions(world).retirements] == ["old"]


def test_a_job_that_outlasts_every_worker_of_a_pool_launches_nothing_and_says_why() -> None:
    world = World()
    run = world.submit(job("a", timeout_ms=60 * MINUTE))
    set_pool(world)
    assert decisions(world).launches == ()
    answer = ask(world, run, "a")
    assert (answer.code, answer.blockers[0].kind) == ("time_limit", BlockerKind.TIME_LIMIT)
    assert answer.text == (
        "no worker of pool p is ever long enough: a new worker has 58m for jobs, and this job needs 1h"
    )
    set_pool(world, time_limit_ms=120 * MINUTE)
    assert len(decisions(world).launches) == 1


def test_a_pool_learns_that_its_workers_are_shorter_than_it_said() -> None:
    world = World()
    set_pool(world, time_limit_ms=0, workers_max=4)
    run = world.submit(job("a", timeout_ms=30 * MINUTE))
    assert len(decisions(world).launches) == 1
    launch(world, "short", left_ms=10 * MINUTE)
    assert decisions(world).launches == ()
    assert "ever long enough" in ask(world, run, "a").text


def test_a_worker_of_an_earlier_time_limit_says_nothing_about_the_new_one() -> None:
    world = World()
    set_pool(world, time_limit_ms=10 * MINUTE, workers_max=2)
    world.must(RecordLaunch(pool="p", launches=("early",)))
    set_pool(world, workers_max=2)
    join(world, "early", left_ms=9 * MINUTE, launch="early")
    world.submit(job("a", timeout_ms=30 * MINUTE))
    assert len(decisions(world).launches) == 1


def test_other_short_jobs_of_the_pipeline_are_no_estimate_for_this_one() -> None:
    world = World()
    join(world, "w", left_ms=10 * MINUTE)
    run = world.submit(job("prepare"), job("train", "prepare", timeout_ms=60 * MINUTE))
    world.plan()
    world.end(run, "prepare", us=2000)
    assert world.plan() == []


@pytest.mark.parametrize("change", [{"time_limit_ms": 10 * MINUTE}, {"resources": {"gpus": 1}}])
def test_a_queued_launch_is_replaced_when_its_request_changes(change: dict[str, Any]) -> None:
    world = World()
    set_pool(world)
    world.must(RecordLaunch(pool="p", launches=("l",)))
    world.must(SettleLaunch(launch="l", outcome="queued", why="PartitionTimeLimit"))
    set_pool(world, workers_max=2)
    assert world.state.launches["l"].is_queued
    set_pool(world, **change)
    assert world.state.launches["l"].state == ENDING


def test_the_failure_of_a_launch_with_earlier_settings_is_not_held_against_the_pool() -> None:
    world = World()
    set_pool(world)
    world.must(RecordLaunch(pool="p", launches=("l",)))
    set_pool(world, time_limit_ms=10 * MINUTE)
    world.must(SettleLaunch(launch="l", outcome="failed", why="Requested time limit is invalid"))
    assert (world.state.pools["p"].failures, world.state.pools["p"].last_error) == (0, "")
