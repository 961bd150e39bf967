"""Cases that the generated programs do not reach."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from tests.steps.cases import RUN, TASK, Case
from titan.api.jobs import FinishAttempt
from titan.api.repairs import RepairRun
from titan.api.runs import CancelRun
from titan.errors import Conflict, TaskCancelled
from titan.exec.core import WorkerCore
from titan.exec.core_events import Kill, ProcessStarted
from titan.exec.functions.codec import CallFailed
from titan.master.dispatch.orders import run_message
from titan.sdk import current, step
from titan.sdk.task import steps
from titan.wire.messages import Registered

EFFECTS = []


def effect(name):
    EFFECTS.append(name)


async def later(name):
    effect(name)


@pytest.fixture
def case():
    EFFECTS.clear()
    return Case(0)


def attempt(case, function, *, raises=None, cause=""):
    """Run one attempt, which then counts as failed."""
    case.machine.wait(100_000)
    number = case.machine.assign(RUN, TASK)
    with pytest.raises(raises) if raises else contextlib.nullcontext() as raised:
        case.connection.run(number, function)
    case.machine.do(FinishAttempt(attempt=number, exit_code=1, cause=cause))
    return raised


def give_new_code(case):
    case.machine.do(RepairRun(run=RUN, version=case.save(), keep_steps=True))


def test_a_step_beyond_the_limit_does_not_run(case, monkeypatch):
    monkeypatch.setattr(steps, "STEPS_PER_JOB_MAX", 3)
    for _ in range(2):
        raised = attempt(case, lambda: [step("s", effect, n) for n in range(4)], raises=Conflict)
        assert (raised.value.reason, EFFECTS) == ("too_many", [0, 1, 2])


def test_new_code_may_leave_out_the_alert_about_its_bug(case):
    def order(divisor):
        step("charge", effect, "charge")
        try:
            share = 1 / divisor
        except ZeroDivisionError:
            step("alert", undoes=[])(effect, "alert")
            raise
        step("ship", effect, share)

    attempt(case, lambda: order(0), raises=ZeroDivisionError, cause="call_failed")
    give_new_code(case)
    attempt(case, lambda: order(1))
    assert EFFECTS == ["charge", "alert", 1]


@pytest.mark.parametrize(
    ("options", "raises"), [({"undoes": "rent"}, Conflict), ({"key": 1}, None)]
)
def test_only_undoes_keeps_a_retry_from_getting_past_an_error_outside_steps(case, options, raises):
    def rental():
        step("rent", effect, "rent")
        try:
            effect(1 / (current().number - 1))
        finally:
            step("release", **options)(effect, "release")

    attempt(case, rental, raises=ZeroDivisionError)
    attempt(case, rental, raises=raises)
    assert EFFECTS == ["rent", "release", 1]


def test_a_step_beside_a_failed_one_does_not_keep_its_error(case):
    async def ship():
        effect(1 / (current().number - 1))

    async def mail():
        await asyncio.sleep(0.05)
        await step("mail", later, "mail")

    async def both():
        error, _ = await asyncio.gather(step("ship", ship), mail(), return_exceptions=True)
        if error:
            raise error

    attempt(case, lambda: asyncio.run(both()), raises=ZeroDivisionError)
    attempt(case, lambda: asyncio.run(both()))
    assert EFFECTS == ["mail", 1]


def test_a_refused_replay_starts_no_compensation(case):
    def order(ship):
        step("charge", effect, "charge")
        try:
            step(ship, effect, "ship")
        except Exception:
            step("refund", undoes="charge")(effect, "refund")

    attempt(case, lambda: order("ship"), cause="call_failed")
    give_new_code(case)
    attempt(case, lambda: order("renamed"), raises=CallFailed, cause="call_failed")
    case.machine.do(RepairRun(run=RUN, old_code=True))
    attempt(case, lambda: order("ship"))
    assert EFFECTS == ["charge", "ship"]


def test_new_steps_wait_for_a_slower_branch_that_still_replays(case):
    async def slow():
        await asyncio.sleep(0.1)
        await step("old", later, "old")

    async def order(count):
        await asyncio.gather(slow(), *(step("new", later, "new") for _ in range(count)))

    attempt(case, lambda: asyncio.run(order(0)), cause="call_failed")
    give_new_code(case)
    attempt(case, lambda: asyncio.run(order(20)))
    assert EFFECTS == ["old"] + ["new"] * 20


def test_each_branch_of_a_woken_task_gets_back_to_its_cleanup(case):
    async def rental(name):
        await asyncio.sleep(0.1 * (name == "b"))
        await step("rent", later, name)
        if current().number > 1:
            try:
                await step("use", later, f"use {name}")
            finally:
                await step("release", undoes="rent")(later, f"release {name}")

    async def both():
        for error in await asyncio.gather(rental("a"), rental("b"), return_exceptions=True):
            if error:
                raise error

    attempt(case, lambda: asyncio.run(both()))
    case.machine.do(CancelRun(run=RUN, clean_up=True))
    attempt(case, lambda: asyncio.run(both()), raises=TaskCancelled)
    assert sorted(EFFECTS) == ["a", "b", "release a", "release b"]


def test_a_suspension_that_a_worker_has_missed_sends_no_sigterm(case):
    number, state = case.machine.assign(RUN, TASK), case.machine.state
    core = WorkerCore(slots=1, kill_grace_ms=5000)
    core.handle(run_message(state, state.attempts[number], epoch=1), now_ms=0)
    core.handle(ProcessStarted(attempt=number), now_ms=0)
    answer = Registered(epoch=2, live=(), heartbeat_ms=1, masters=(), suspended=(number,))
    assert core.handle(answer, now_ms=0) == [Kill(number, is_suspension=True)]
