"""Paused: nothing new starts, what runs may end."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.fsm.driver import MachineDriver, call, chain, job
from titan.api.cluster import SetRetention
from titan.api.jobs import AssignAttempt, FinishAttempt
from titan.api.pauses import ListPauses, PauseRun, PauseStarts
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.runs import CancelRun, GetRun
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.queries.views import read
from titan.ids import JobId, RunId


def refused(machine: MachineDriver, run: str, name: str) -> bool:
    worker = machine.join("w9")
    outcome = machine.apply(AssignAttempt(run=RunId(run), job=JobId(name), worker=worker))
    return isinstance(outcome, Rejected) and outcome.code == "paused"


@pytest.mark.parametrize("what", ["run", "pipeline", "all"])
def test_what_is_paused_starts_nothing_until_it_is_resumed(
    machine: MachineDriver, what: str
) -> None:
    machine.do(SavePipeline(name="etl", jobs=tuple(chain("a", "b"))))
    run = RunId("r-etl")
    machine.do(SubmitSaved(run=run, name="etl"))
    other = machine.submit([job("a")])
    live = machine.assign(run, "a")
    pause: Any = PauseRun(run=run, reason="moving", by="ann")
    if what != "run":
        pause = PauseStarts(pipeline="etl" if what == "pipeline" else "", reason="moving", by="ann")
    assert machine.do(pause) is True
    machine.do(FinishAttempt(attempt=live, exit_code=0))
    assert refused(machine, run, "b")
    assert refused(machine, other, "a") is (what == "all")
    seen = read(machine.state, GetRun(run=run)).pause
    assert (seen.reason, seen.by, seen.since_ms) == ("moving", "ann", machine.now_ms)
    assert read(machine.state, ListPauses()) == [seen]
    resume = msgspec.structs.replace(pause, is_paused=False)
    assert machine.do(resume) is True
    assert machine.do(resume) is False
    machine.run_job(run, "b")
    assert read(machine.state, GetRun(run=run)).state == "COMPLETED"


def test_a_pause_holds_sub_runs_and_ends_with_its_run(machine: MachineDriver) -> None:
    machine.do(SavePipeline(name="inner", jobs=(job("x"),)))
    run = machine.submit([call("outer", "inner")])
    machine.wait(0)
    (inner,) = (one for one in machine.state.runs if one != run)
    machine.do(PauseRun(run=run))
    assert refused(machine, inner, "x")
    machine.do(CancelRun(run=run))
    machine.wait(0)
    assert machine.run_view(run).pause is None
    assert machine.refuse(PauseRun(run=run)) == "invalid"
    machine.do(SetRetention(runs_max=1))
    machine.submit([job("a")])
    machine.wait(10**12)
    assert not machine.state.pauses


def test_a_queue_time_out_begins_anew_while_people_hold_the_run(machine: MachineDriver) -> None:
    run = machine.submit([job("a", queue_timeout_ms=1000)])
    machine.do(PauseStarts())
    machine.wait(1000)
    machine.do(PauseStarts(is_paused=False))
    machine.wait(999)
    assert machine.states(run) == {"a": "PENDING"}
    machine.wait(1)
    assert machine.states(run) == {"a": "FAILED"}
