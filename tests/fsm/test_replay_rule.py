"""Whether a task's next attempt replays or starts afresh, and which calls it finds."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.fsm.driver import MachineDriver, job
from tests.fsm.test_files import ONE, files, publish
from titan.api.calls import GetEarlierCalls
from titan.api.files import PublishCheckpoint
from titan.api.jobs import FinishAttempt
from titan.api.repairs import RepairRun
from titan.api.runs import AddJobs, RetryJob
from titan.api.steps import CLEANUP_ALONE, DEAD_END, WAIT_WORK, RecordStep
from titan.api.waits import ResumeJob, SuspendAttempt, Wait
from titan.fsm.queries.views import read
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.tasks.cleanups import is_dead_end
from titan.spec.call_marks import BY_VALUE
from titan.spec.model import Call, JobSpec
from titan.spec.tolerance import CALLER

SUSPEND = SuspendAttempt(waits=(Wait(signal="go"),))
STEP = RecordStep(key="k", name="k", work="m.f", value=b"\x01")
WAIT = RecordStep(key="w", name="wait for go", work=WAIT_WORK, value=b"[1]")
CALL = JobSpec(id="call", call=Call(BY_VALUE, "f", serializer="pickle"), allow_failure=CALLER)
CALL = replace(CALL, retries=0)


def entries(history: dict[str, bytes]) -> RecordStep:
    return RecordStep(key="", name="", work="", history=history)


class Task:
    """The job `top`, whose first attempt runs and has made the call `call`."""

    def __init__(self, machine: MachineDriver, *, retries: int = 9, **options: bool) -> None:
        machine.join(slots=4)
        self.machine, self.run = machine, machine.submit([job("top", retries=retries)])
        self.attempt = machine.assign(self.run, "top")
        self.says(AddJobs(run=self.run, jobs=(CALL,), **options))

    def says(self, command) -> None:
        self.machine.do(command, attempt=self.attempt)
        self.machine.wait(1)

    def fails(self) -> None:
        self.machine.do(FinishAttempt(attempt=self.attempt, exit_code=1))

    def is_suspended_and_resumed(self) -> None:
        self.says(SUSPEND)
        self.machine.do(ResumeJob(run=self.run, job="top"))
        self.starts()

    def goes_on_from_a_failure(self) -> None:
        self.machine.run_job(self.run, "call", 1)
        self.says(AddJobs(run=self.run, jobs=(replace(CALL, id="next"),), follows_failure=True))

    def starts(self):
        self.machine.wait(1_000_000)
        self.attempt = self.machine.assign(self.run, "top")
        return read(self.machine.state, GetEarlierCalls(run=self.run, job="top"))


@pytest.mark.parametrize("has_gone_on", [False, True])
@pytest.mark.parametrize(
    "why", ["nothing", "step", "wait", "step below", "wait below", "suspension", "map", "repair"]
)
def test_a_task_that_has_a_reason_to_replay_does_so_in_every_attempt(machine, why, has_gone_on):
    task = Task(machine, retries=0, replays=why == "map")
    if why in ("step", "wait"):
        task.says(STEP if why == "step" else WAIT)
    elif why.endswith("below"):
        task.says(AddJobs(run=task.run, jobs=(replace(CALL, id="below"),)))
        machine.do(STEP if why == "step below" else WAIT, attempt=machine.assign(task.run, "below"))
    elif why == "suspension":
        task.is_suspended_and_resumed()
    if has_gone_on:
        task.goes_on_from_a_failure()
    for keeps in why == "repair", False:
        task.fails()
        repair = RepairRun(run=task.run, jobs=("top",), keep_completed=True)
        machine.do(repair if keeps else RetryJob(run=task.run, job="top"))
        found = task.starts()
        assert (found.first_attempt == 1) == (why != "nothing")
        assert found.kept_failure == ("call" if has_gone_on and why != "nothing" else "")


@pytest.mark.parametrize(("version", "first_attempt"), [(12, 2), (13, 1)])
def test_a_cleanup_does_not_make_a_task_start_afresh(version, first_attempt):
    task = Task(MachineDriver(version=version))
    task.says(replace(STEP, key=CLEANUP_ALONE))
    task.fails()
    assert task.starts().first_attempt == first_attempt


def test_a_task_that_has_started_over_needs_a_new_reason_to_replay(machine):
    task = Task(machine, retries=0)
    task.is_suspended_and_resumed()
    for number, start_over in (3, True), (4, False):
        task.fails()
        machine.do(RepairRun(run=task.run, start_over=start_over))
        assert task.starts().first_attempt == number


def test_a_checkpoint_below_a_task_makes_it_replay(machine):
    task = Task(machine)
    call = machine.assign(task.run, "call")
    publish(machine, ONE)
    machine.do(PublishCheckpoint(attempt=call, manifest=files(epoch=ONE), taken_ms=1))
    task.fails()
    assert task.starts().first_attempt == 1


def test_a_wait_below_a_task_makes_its_automatic_retry_replay(machine):
    task = Task(machine)
    machine.do(WAIT, attempt=machine.assign(task.run, "call"))
    task.fails()
    assert task.starts().first_attempt == 1


def test_a_wait_of_a_call_that_is_being_replaced_does_not_concern_its_task(machine):
    task = Task(machine)
    call = machine.assign(task.run, "call")
    task.fails()
    task.starts()
    machine.do(WAIT, attempt=call)
    task.fails()
    found = task.starts()
    assert (found.first_attempt, found.history) == (3, {})


@pytest.mark.parametrize("replays", [False, True])
def test_only_a_replay_keeps_ordinary_entries_and_meets_a_dead_end(machine, replays):
    task = Task(machine, replays=replays)
    task.says(entries({"detached a": b"r-1", DEAD_END: b"1"}))
    task.fails()
    assert (
        is_dead_end(machine.state, machine.run(task.run), machine.job(task.run, "top")) == replays
    )
    assert ("detached a" in task.starts().history) == replays


@pytest.mark.parametrize(
    "other",
    [replace(CALL, env={"A": "1"}), replace(CALL, call=replace(CALL.call, args=b"new code"))],
    ids=["option", "pickle"],
)
@pytest.mark.parametrize("state", ["PENDING", "COMPLETED", "FAILED"])
def test_a_call_under_an_earlier_id_is_that_call(machine, state, other):
    task = Task(machine)
    task.says(STEP)
    if state != "PENDING":
        machine.run_job(task.run, "call", int(state == "FAILED"))
    task.fails()
    task.starts()
    task.says(AddJobs(run=task.run, jobs=(other,)))
    call = machine.job(task.run, "call")
    expected = ("PENDING", other) if state == "FAILED" else (state, CALL)
    assert (call.state, decode_spec(call)) == expected
