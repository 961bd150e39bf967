"""The masters hold dependencies between runs."""

from __future__ import annotations

from typing import Any

import pytest

from tests.fsm.driver import MachineDriver, job
from titan import limits
from titan.api import security
from titan.api.blockers import ListDeadlocks
from titan.api.calls import GetCall
from titan.api.cluster import SetRetention
from titan.api.files import PublishBlob
from titan.api.mutations import ChangeEdit, Fields, MutateRun
from titan.api.repairs import PlanRepair, Repair, RepairRun
from titan.api.retention import ExpireRuns
from titan.api.runs import CancelRun, SubmitRun
from titan.api.submission import split
from titan.api.tasks import ListTasks
from titan.api.waits import LendSlot, Wait
from titan.fsm.files.artifacts import large_output
from titan.fsm.jobs import lifecycle
from titan.fsm.queries.views import read
from titan.fsm.state.model import is_ready
from titan.ids import RunId
from titan.sdk.open_runs.edges import Elsewhere, copy_spec
from titan.spec.call_marks import PICKLED
from titan.spec.manifest import Manifest
from titan.spec.model import Call, Concurrency, JobSpec

LARGE = Manifest(output="d" * 64, output_size=10**6)


def call_jobs(*inputs: str, takes: bool = True, **fields: Any) -> tuple[JobSpec, ...]:
    """Return the jobs of the detached call `a`, whose inputs are the calls of these runs."""
    copies = [copy_spec(f"in{n}", Elsewhere(run, "a")) for n, run in enumerate(inputs)]
    names = tuple(copy.id for copy in copies)
    call = Call("m", "f", inputs=names if takes else (), serializer="pickle")
    return job("a", *names, argv=(), call=call, retries=0, **fields), *copies


def detached(machine: MachineDriver, *inputs: str, owner: str = "ann", **fields: Any) -> RunId:
    run = machine.submit(call_jobs(*inputs, **fields), is_detached=True, owner=owner)
    follow(machine)
    return run


def follow(machine: MachineDriver) -> None:
    while machine.wait(1) or machine.state.unsettled:
        pass


def finish(machine: MachineDriver, run: RunId, exit_code: int = 0, **fields: Any) -> None:
    machine.run_job(run, "a", exit_code, **fields)
    follow(machine)


def finish_large(machine: MachineDriver, run: RunId) -> None:
    machine.do(PublishBlob(digest=LARGE.output, size=LARGE.output_size, holders=("m1",)))
    machine.run_job(run, "a", artifacts=LARGE)


def repair(machine: MachineDriver, run: RunId) -> None:
    machine.do(RepairRun(run=run, action="rerun"))
    follow(machine)


def test_a_call_waits_for_weeks_without_a_worker(machine: MachineDriver) -> None:
    early, late = detached(machine), detached(machine)
    finish(machine, early, output=b"1")
    total = detached(machine, early, late)
    machine.wait(30 * 86_400_000)
    machine.machine.restore(list(machine.machine.freeze()))
    assert not any(map(is_ready, machine.run(total).jobs.values()))
    assert late in machine.view(total, "in1").reason
    finish(machine, late, output=b"2")
    assert [machine.job(total, name).output for name in ("in0", "in1")] == [b"1", b"2"]
    assert is_ready(machine.job(total, "a"))
    assert not machine.state.dependents


def test_an_input_outlasts_its_call(machine: MachineDriver) -> None:
    source = detached(machine)
    reader = detached(machine, source)
    machine.do(SetRetention(runs_max=0))
    finish_large(machine, source)
    machine.do(ExpireRuns(runs=((source, machine.run(source).ended_ms),)))
    for _ in range(3):
        machine.wait(86_400_000)
    assert source not in machine.state.runs
    blob = large_output(machine.state, machine.run(reader), machine.job(reader, "in0"))
    assert blob.digest in machine.state.blobs


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_chain_continues_after_its_repair(machine: MachineDriver, is_cancelled: bool) -> None:
    first = detached(machine)
    chain = [first, second := detached(machine, first), detached(machine, second)]
    if is_cancelled:
        machine.do(CancelRun(run=first))
    else:
        machine.run_job(first, "a", 1)
    follow(machine)
    assert machine.states(chain[2]) == {"a": "SKIPPED", "in0": "FAILED"}
    assert first in machine.job(chain[2], "in0").reason
    for run in chain:
        repair(machine, run)
    for run in chain:
        finish(machine, run)
    assert {machine.run(run).state for run in chain} == {"COMPLETED"}


@pytest.mark.parametrize("trigger", ["all_done", "any_failed", "any_success"])
def test_a_handler_succeeds_alone(machine: MachineDriver, trigger: str) -> None:
    bad, good = detached(machine), detached(machine)
    handler = detached(machine, bad, good, trigger=trigger, takes=False)
    finish(machine, bad, 1)
    assert machine.run(handler).state != "FAILED"
    finish(machine, good)
    finish(machine, handler)
    assert machine.run(handler).state == "COMPLETED"
    assert machine.refuse(RepairRun(run=handler, action="rerun")) == "nothing_failed"


def test_any_success_fails_with_its_last_input_and_takes_any_repair(machine: MachineDriver) -> None:
    inputs = [detached(machine), detached(machine)]
    either = detached(machine, *inputs, trigger="any_success", takes=False)
    for run in inputs:
        finish(machine, run, 1)
    assert machine.run(either).state == "FAILED"
    for run in (inputs[0], either):
        repair(machine, run)
        finish(machine, run)
    assert machine.run(either).state == "COMPLETED"


def test_a_cancelled_dependent_leaves_the_others(
    machine: MachineDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "DEPENDENCIES_AT_ONCE", 2)
    source = detached(machine)
    cancelled, *others = (detached(machine, source) for _ in range(5))
    machine.do(CancelRun(run=cancelled))
    finish(machine, source)
    assert machine.run(cancelled).state == "CANCELLED"
    repair(machine, cancelled)
    assert all(is_ready(machine.job(run, "a")) for run in (cancelled, *others))


def test_a_staged_chord_is_found_and_repaired_in_linear_time(
    machine: MachineDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("titan.api.submission.STAGE_JOBS_MAX", 20)
    source, chord = detached(machine), RunId("chord")
    parts = split(SubmitRun(run=chord, name="n", jobs=call_jobs(*[source] * 50), is_detached=True))
    for command in (*parts.stages, parts.final):
        machine.do(command)
    assert read(machine.state, GetCall(run=chord)).result.id == "a"
    finish(machine, source, 1)
    repair(machine, source)
    recounts, recount = [], lifecycle.waiting_for
    monkeypatch.setattr(lifecycle, "waiting_for", lambda *a: recounts.append(1) or recount(*a))
    repair(machine, chord)
    assert len(recounts) <= 1
    finish(machine, source)
    assert is_ready(machine.job(chord, "a"))


def test_a_source_in_another_namespace_does_not_exist(machine: MachineDriver) -> None:
    source = detached(machine)
    finish(machine, source, output=b"1")
    machine.do(SubmitRun(run="other", name="n", jobs=call_jobs(source)), namespace="team")
    follow(machine)
    assert machine.states("other") == {"a": "SKIPPED", "in0": "FAILED"}


def test_a_later_call_with_the_same_key_is_no_input(machine: MachineDriver) -> None:
    reader = detached(machine, "keyed")
    machine.do(SubmitRun(run="keyed", name="n", jobs=call_jobs(), is_detached=True))
    finish(machine, "keyed")
    repair(machine, reader)
    assert machine.run(reader).state == "FAILED"


def test_a_chain_continues_after_another_user_has_changed_its_input(machine) -> None:
    machine.do(security.TrustRoot(digest="ca", certificate=b"PEM", issues=True))
    for name, role in {"root": "admin", "ann": "submitter", "dan": "submitter"}.items():
        machine.do(security.SetUser(name=name, role=role))
    source = detached(machine)
    reader = detached(machine, source, takes=True)
    edit = ChangeEdit(job="a", set=Fields(env={"MODE": "fixed"}))
    machine.do(MutateRun(run=source, edits=(edit,), by="dan"))
    finish(machine, source, output=PICKLED)
    found = machine.job(reader, "in0")
    assert (found.state, found.output) == ("COMPLETED", PICKLED)


def test_a_deadlock_is_found_across_a_dependency(machine: MachineDriver) -> None:
    holder, source = (detached(machine, concurrency=(Concurrency(),)) for _ in range(2))
    reader = detached(machine, source)
    machine.do(LendSlot(waits=(Wait(run=reader),)), attempt=machine.assign(holder, "a"))
    (found,) = read(machine.state, ListDeadlocks())
    assert {member.run for member in found.cycle} == {holder, source, reader}


def test_a_call_counts_as_failed_while_its_other_input_still_waits(machine: MachineDriver) -> None:
    def counts() -> tuple[int, int]:
        (total,) = (task for task in read(machine.state, ListTasks()) if task.name == "total")
        return total.delayed, total.failed

    first, second = detached(machine), detached(machine)
    total = machine.submit(call_jobs(first, second), is_detached=True, owner="ann", name="total")
    follow(machine)
    assert counts() == (1, 0)
    machine.do(CancelRun(run=first))
    follow(machine)
    assert counts() == (0, 1)
    plan = read(machine.state, PlanRepair(repair=Repair(task="total", calls="failed")))
    assert [one.run for one in plan.runs] == [total]
    finish(machine, second)
    assert counts() == (0, 1)
