"""Deadlocks over keys, locks, quotas and waits are named, and failing the youngest member ends them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from tests.fsm.invariants import validate
from tests.sched.test_waiting import Tasks
from tests.sched.world import job
from titan import limits
from titan.api.blockers import BreakDeadlock, DeadlockView, ListDeadlocks
from titan.api.coordination import AcquireLock, RenewLock
from titan.api.jobs import FinishAttempt
from titan.api.pauses import PauseStarts
from titan.api.states import JobState
from titan.api.teams import SetTeam
from titan.api.waits import LendSlot, SuspendAttempt, Wait
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.queries.views import read
from titan.master.duties.deadlock_monitor import DeadlockMonitor
from titan.sched.lookahead import foresee
from titan.sched.why.explain import why
from titan.spec.model import JobSpec
from titan.spec.more_memory import MoreMemory
from titan.spec.sharing import read_concurrency as keys


class Cycles(Tasks):
    def __init__(self) -> None:
        super().__init__()
        self.join("w", slots=8, memory_mb=1000)
        term: Any = SimpleNamespace(
            attention=SimpleNamespace(), state=self.state, propose=self._propose
        )
        self._monitor = DeadlockMonitor(term, lambda: self.now_ms)

    async def _propose(self, command: Any) -> Any:
        return SimpleNamespace(outcome=self.apply(command))

    def deadlocks(self, namespace: str = "") -> list[DeadlockView]:
        self.sleep(0)
        return read(seen_from(self.state, namespace), ListDeadlocks())

    def monitor(self) -> None:
        """Let the leader look twice, a grace period apart."""
        for wait_ms in (0, limits.DEADLOCK_GRACE_MS):
            self.sleep(wait_ms)
            asyncio.run(self._monitor.tick())
        self.sleep(0)

    def awaits(self, name: str, wait: Wait, *, is_endless: bool = True) -> None:
        self.says(name, LendSlot(waits=(wait,), is_endless=is_endless))

    def locks(self, name: str, lock: str, **fields: Any) -> None:
        fields = {"ttl_ms": 60_000, "wait_ms": 600_000, **fields}
        self.says(name, AcquireLock(name=lock, claim=name + lock, **fields))


@pytest.fixture
def world() -> Iterator[Cycles]:
    made = Cycles()
    yield made
    validate(made.state)


@pytest.mark.parametrize("team", ["", "research"])
def test_runs_that_hold_each_others_keys(world: Cycles, team: str) -> None:
    if team:
        world.must(SetTeam(name=team, share=1))
    a = world.submit(
        job("first"),
        job("load", "first", concurrency=keys("customers")),
        concurrency=keys("orders"),
        team=team,
    )
    loads = [job(f"load{n}", concurrency=keys("orders")) for n in range(3)]
    b = world.submit(*loads, concurrency=keys("customers"), team=team)
    world.plan()
    assert world.deadlocks(team) == []
    world.end(a, "first")
    (found,) = world.deadlocks(team)
    assert found.text == (
        f"deadlock: 'load2' of run {b} waits for concurrency key 'orders' held by run {a}, which waits "
        f"for 'load' of run {a}, which waits for concurrency key 'customers' held by run {b}, which "
        f"waits for 'load2' of run {b}"
    )
    assert bool(world.deadlocks()) == (not team)
    run = world.state.runs[a]
    answer = why(world.state, world.planner, run, run.jobs["load"], now_ms=world.now_ms)
    assert (answer.code, answer.text, answer.starts_in_ms) == ("circle", found.text, 0)
    world.monitor()
    assert {(one.state, one.reason) for one in world.state.runs[b].jobs.values()} == {
        (JobState.FAILED, found.text)
    }
    assert world.plan() == [("load", "w")]


def test_a_key_is_no_deadlock_while_one_holder_can_end(world: Cycles) -> None:
    two = keys({"key": "f", "limit": 2})
    world.begin(job("a", concurrency=two), job("b", concurrency=two))
    world.sleep(0)
    world.go()
    world.adds("a", job("c", concurrency=two))
    world.awaits("a", Wait(run=world.run, jobs=("c",)))
    assert world.deadlocks() == []
    world.adds("b", job("d", concurrency=two))
    world.says("b", SuspendAttempt(waits=(Wait(run=world.run, jobs=("d",)),)))
    (found,) = world.deadlocks()
    assert (found.job, found.may_time_out) == ("d", False)
    world.monitor()
    states = [world.job(world.run, name).state for name in "cd"]
    assert states == [JobState.PENDING, JobState.FAILED]
    assert world.go() == ["b"]


def test_a_run_that_queues_for_the_key_of_the_task_that_awaits_it(world: Cycles) -> None:
    world.run = world.submit(job("task"), concurrency=keys("k"))
    world.go()
    inner = world.submit(job("j"), concurrency=keys("k"))
    world.awaits("task", Wait(run=inner))
    world.monitor()
    assert world.job(inner, "j").reason.startswith(
        f"deadlock: run {inner} waits for concurrency key"
    )
    assert world.job(world.run, "task").live


def crossed_locks(world: Cycles, *, is_endless: bool = True, **fields: Any) -> None:
    world.begin(job("a", **fields), job("b"))
    for name, lock in ("ax", "by", "ay", "bx"):
        world.locks(name, lock)
    world.awaits("a", Wait(lock="y"), is_endless=is_endless)
    world.awaits("b", Wait(lock="x"))


def test_crossed_locks_are_broken_only_once_their_holders_have_renewed_them(world: Cycles) -> None:
    crossed_locks(world)
    world.monitor()
    assert len(world.deadlocks()) == 1
    for name, lock in ("ax", "by"):
        world.says(name, RenewLock(name=lock, claim=name + lock, ttl_ms=60_000))
    world.monitor()
    assert world.job(world.run, "b").reason == (
        "deadlock: 'b' waits for lock 'x' held by 'a', which waits for lock 'y' held by 'b'"
    )
    assert list(world.state.locks["y"].holders) == ["ay"]


@pytest.mark.parametrize("timeout", [{"is_endless": False}, {"timeout_ms": 600_000}])
def test_a_deadlock_with_a_timeout_is_named_and_left_alone(world: Cycles, timeout: Any) -> None:
    crossed_locks(world, **timeout)
    world.monitor()
    for name, lock in ("ax", "by"):
        world.says(name, RenewLock(name=lock, claim=name + lock, ttl_ms=60_000))
    world.monitor()
    assert [one.may_time_out for one in world.deadlocks()] == [True]


def test_a_task_that_also_waits_for_a_signal_is_not_stuck(world: Cycles) -> None:
    crossed_locks(world)
    world.says("a", LendSlot(waits=(Wait(lock="y"), Wait(signal="stop")), is_endless=True))
    assert world.deadlocks() == []


def test_a_deadlock_that_ended_before_the_command_was_applied_fails_nobody(world: Cycles) -> None:
    crossed_locks(world)
    (found,) = world.deadlocks()
    world.cancel(world.run, "a")
    assert world.apply(BreakDeadlock(cycle=found.cycle, reason=found.text)).code == "not_ready"


def test_a_service_that_needs_the_quota_of_the_task_that_awaits_it(world: Cycles) -> None:
    world.must(SetTeam(name="default", quota={"slots": 1}))
    world.begin(job("task"))
    other = world.submit(job("db", type="service"))
    world.awaits("task", Wait(run=other))
    (found,) = world.deadlocks()
    assert found.text.startswith(
        f"deadlock: 'db' of run {other} waits for the quota of default held"
    )
    world.monitor()
    assert world.job(other, "db").state is JobState.FAILED


def test_a_cycle_that_only_waits_for_another_is_spared(world: Cycles) -> None:
    world.begin(*map(job, "abcd"))
    for name, awaited in (("a", "b"), ("b", "a"), ("c", "d"), ("d", "ca")):
        world.awaits(name, Wait(run=world.run, jobs=tuple(awaited)))
    assert [one.job for one in world.deadlocks()] == ["b"]


def test_a_search_that_runs_out_of_steps_invents_nothing(
    world: Cycles, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.begin(*map(job, "abc"))
    world.awaits("a", Wait(run=world.run, jobs=("b",)))
    world.awaits("b", Wait(run=world.run, jobs=("a", "c")))
    for steps in range(12):
        monkeypatch.setattr(limits, "CIRCLE_STEPS_MAX", steps)
        assert world.deadlocks() == []


@pytest.mark.parametrize(("paused", "foreseen"), [("other", ["b"]), ("pipe", [])])
def test_only_its_own_pause_costs_a_chain_its_lookahead(
    world: Cycles, paused: str, foreseen: list[str]
) -> None:
    world.begin(job("a"), job("b", "a"))
    world.must(PauseStarts(pipeline=paused, is_paused=True))
    finish = FinishAttempt(attempt=world.job(world.run, "a").live, exit_code=0)
    assert [one.job for one in foresee(world.state, world.planner, finish)] == foreseen


def test_a_retry_after_running_out_of_memory_stays_within_the_quota(world: Cycles) -> None:
    world.must(SetTeam(name="default", quota={"memory_mb": 500}))
    more = MoreMemory(percent=800)
    world.begin(job("j", resources={"memory_mb": 80}, on_oom=more, retry_backoff_ms=0))
    attempt = world.job(world.run, "j").live
    world.must(FinishAttempt(attempt=attempt, exit_code=137, cause="out_of_memory"))
    assert world.job(world.run, "j").demand.of("memory_mb") == 500
    assert world.go() == ["j"]


def test_why_keeps_the_released_code_for_every_waiting_job_of_a_paused_run(world: Cycles) -> None:
    gate = JobSpec(id="gate", type="gate")
    world.begin(job("a"), job("child", "a"), job("late", delay_ms=9000), gate)
    world.must(PauseStarts(pipeline="pipe", is_paused=True))
    run = world.state.runs[world.run]
    answers = {
        name: why(world.state, world.planner, run, one, now_ms=world.now_ms)
        for name, one in run.jobs.items()
    }
    assert [one.code for one in answers.values()] == ["running", "paused", "paused", "paused"]
    assert answers["child"].change.kind == "resume"
    assert answers["child"].text.startswith("it is waiting for 'a' (RUNNING); ")
