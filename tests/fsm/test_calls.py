"""Open runs, and the streams and exceptions of calls."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.fsm import logs
from tests.fsm.driver import MachineDriver, job
from tests.fsm.invariants import validate
from titan.api.calls import EmitItems, GetStream, ItemBatch, KeepRunOpen
from titan.api.commands import Proposal
from titan.api.effects import ReportProgress, SetOutput
from titan.api.jobs import FinishAttempt, GetResults, ReleaseAttempt
from titan.api.runs import AddJobs, CancelRun, RetryJob, StageJobs, SubmitRun
from titan.fsm.kernel.events import RunChanged
from titan.fsm.machine import Machine
from titan.fsm.queries.views import read
from titan.fsm.state.model import State
from titan.ids import JobId, RunId
from titan.limits import OUTPUT_BYTES_MAX, STREAM_BYTES_MAX
from titan.spec.call_marks import RAISED

A = JobId("a")


def idle_open_run(machine: MachineDriver) -> RunId:
    machine.join()
    run = machine.submit([job("a")], open_ms=1000)
    machine.run_job(run, "a")
    return run


def raised(machine: MachineDriver, run: RunId) -> bytes:
    return read(machine.state, GetResults(run=run, jobs=(A,)))[0].raised


def streamed(machine: MachineDriver, run: RunId) -> list[bytes]:
    return [one.data for one in read(machine.state, GetStream(run=run, job=A, start=0)).batches]


def test_an_open_run_finishes_once_when_it_is_closed(machine: MachineDriver) -> None:
    run = idle_open_run(machine)
    assert (machine.run_view(run).state, machine.run_view(run).over) == ("RUNNING", False)
    machine.do(AddJobs(run=run, jobs=(job("b"),)))
    machine.run_job(run, "b")
    assert not any(event.over for event in machine.told(RunChanged))
    machine.do(KeepRunOpen(run=run, open_ms=0))
    assert (machine.run_view(run).state, machine.run_view(run).over) == ("COMPLETED", True)
    assert machine.do(KeepRunOpen(run=run, open_ms=1000)) is False


def test_an_open_run_finishes_when_its_lease_is_not_renewed(machine: MachineDriver) -> None:
    run = idle_open_run(machine)
    assert machine.do(KeepRunOpen(run=run, open_ms=5000)) is True
    machine.wait(3000)
    assert not machine.run_view(run).over
    machine.wait(3000)
    assert machine.run_view(run).over


def test_closing_a_busy_run_updates_its_view(machine: MachineDriver) -> None:
    run = machine.submit([job("a")], open_ms=1000)
    assert machine.run_view(run).is_open
    told = len(machine.told(RunChanged))
    machine.do(KeepRunOpen(run=run, open_ms=0))
    assert (machine.run_view(run).is_open, len(machine.told(RunChanged))) == (False, told + 1)


def test_a_run_takes_only_the_parts_of_its_own_stage(machine: MachineDriver) -> None:
    machine.do(StageJobs(run="r-1", part=0, jobs=(job("other"),)))
    machine.do(StageJobs(run="r-2", part=0, jobs=(job("a"),)))
    machine.do(SubmitRun(run="r-1", name="n", jobs=(job("b"),), parts=1, stage="r-2"))
    assert (list(machine.states("r-1")), machine.state.stages) == (["a", "b"], {})
    validate(machine.state)


def test_a_cancelled_open_run_takes_no_more_jobs(machine: MachineDriver) -> None:
    run = idle_open_run(machine)
    machine.do(CancelRun(run=run))
    assert machine.refuse(AddJobs(run=run, jobs=(job("b"),))) == "run_over"


def test_only_the_exception_that_ended_a_job_is_reported(machine: MachineDriver) -> None:
    machine.join()
    run = machine.submit([job("a", retries=1, retry_backoff_ms=0)])
    machine.run_job(run, "a", 1, output=RAISED + b"first")
    assert raised(machine, run) == b""
    machine.run_job(run, "a", 137)
    assert (machine.states(run), raised(machine, run)) == ({"a": "DEAD"}, b"")
    machine.do(RetryJob(run=run, job=A))
    machine.run_job(run, "a", 137)
    machine.run_job(run, "a", 1, output=RAISED + b"last")
    assert raised(machine, run) == RAISED + b"last"
    assert machine.job(run, "a").output == b""


def test_an_older_cluster_keeps_no_exception() -> None:
    machine = MachineDriver(version=6)
    machine.join()
    run = machine.submit([job("a", retries=0)])
    machine.run_job(run, "a", 1, output=RAISED + b"error")
    assert machine.job(run, "a").call is None


def test_a_stream_is_of_one_attempt_and_ends_with_the_result(machine: MachineDriver) -> None:
    machine.join()
    run = machine.submit([job("a")])
    first = machine.assign(run, "a")
    for data in (b"1", b"2"):
        machine.do(EmitItems(batch=ItemBatch(data)), attempt=first)
    assert streamed(machine, run) == [b"1", b"2"]
    machine.do(ReleaseAttempt(attempt=first, cause="lost"))
    second = machine.assign(run, "a")
    machine.do(EmitItems(batch=ItemBatch(b"3")), attempt=second)
    assert machine.refuse(EmitItems(batch=ItemBatch(b"4")), attempt=first) == "attempt_not_live"
    assert streamed(machine, run) == [b"3"]
    machine.do(FinishAttempt(attempt=second, exit_code=0))
    assert machine.job(run, "a").call is None


def test_a_stream_is_bounded(machine: MachineDriver) -> None:
    machine.join()
    attempt = machine.assign(machine.submit([job("a")]), "a")
    full = EmitItems(batch=ItemBatch(bytes(OUTPUT_BYTES_MAX)))
    for _ in range(STREAM_BYTES_MAX // OUTPUT_BYTES_MAX):
        machine.do(full, attempt=attempt)
    assert machine.refuse(full, attempt=attempt) == "too_large"


@pytest.mark.parametrize("steps", [0, 1])
def test_random_logs_with_open_runs_and_streams_leave_a_sound_state(steps, monkeypatch) -> None:
    propose = logs._propose

    def with_calls(state: State, dice: logs.Dice, *more: Any) -> Proposal:
        proposal = propose(state, dice, *more)
        command = proposal.command
        if isinstance(command, SubmitRun):
            command = replace(command, open_ms=dice.choice([0, 3000, 600_000]))
        elif isinstance(command, FinishAttempt) and command.exit_code:
            command = replace(command, output=RAISED)
        elif isinstance(command, SetOutput | ReportProgress):
            command = EmitItems(batch=ItemBatch(b"item"))
        elif state.runs and dice.random() < 0.05:
            run = dice.choice(list(state.runs))
            handled = tuple(state.runs[run].jobs)[::2]
            command = KeepRunOpen(run=run, open_ms=dice.choice([0, 3000]), handled=handled)
        return replace(proposal, command=command)

    monkeypatch.setattr(logs, "_propose", with_calls)
    for seed in range(2):
        machine = Machine()
        with logs.steps_at_most(steps):
            for payload in logs.long_log(seed, steps=300, steps_each=steps):
                machine.apply(machine.state.index + 1, payload)
                validate(machine.state)
