"""Saved tasks that are called, and their signatures."""

from __future__ import annotations

from tests.fsm.driver import MachineDriver, job
from titan.api.cluster import RaiseVersion
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.spec.model import Call, JobSpec
from titan.spec.version_gates import Since


def test_only_a_task_can_be_called(machine: MachineDriver) -> None:
    machine.do(SavePipeline(name="p", jobs=(job("a"),)))
    assert machine.refuse(SubmitSaved(run="r-1", name="p", is_call=True)) == "not_a_task"


def test_a_signature_is_kept_only_after_the_upgrade_and_makes_no_new_version() -> None:
    machine = MachineDriver(version=Since.TASK_ENDPOINTS - 1)
    task = JobSpec(id="a", call=Call("m", "f", takes_parameters=True))
    machine.do(save := SavePipeline(name="p", jobs=(task,), signature=b"{}"))
    assert machine.state.pipelines["p"].latest.signature == b""
    machine.do(RaiseVersion(version=Since.TASK_ENDPOINTS))
    machine.do(save)
    latest = machine.state.pipelines["p"].latest
    assert (latest.number, latest.signature) == (1, b"{}")
