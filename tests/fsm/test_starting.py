"""Every run of a saved pipeline belongs to it and fires its triggers, whatever started it."""

from __future__ import annotations

from typing import Any

import pytest

from tests.fsm.driver import MachineDriver, chain, job
from titan.api.pipelines import DeletePipeline, SavePipeline, SubmitSaved
from titan.api.schedules import SetSchedule, TriggerSchedule
from titan.api.services import DeployServices
from titan.api.triggers import SetTriggers
from titan.errors import Conflict
from titan.fsm.queries.views import worker_view
from titan.ids import RunId
from titan.master.http.redeploy import command_to_repeat
from titan.spec.model import SCHEDULED_TIME, Input, ScheduleSpec, TriggerSpec

FIRST = RunId("first")


@pytest.fixture
def machine() -> MachineDriver:
    made = MachineDriver()
    inputs = {"region": Input("string", default="eu"), "old": Input("int", default=1)}
    made.do(SavePipeline(name="up", jobs=chain("a"), inputs=inputs, labels={"team": "x"}))
    made.do(SavePipeline(name="down", jobs=chain("b")))
    made.do(SetTriggers(pipeline="down", triggers={"after": TriggerSpec(on="pipeline", what="up")}))
    made.do(
        SubmitSaved(
            run=FIRST,
            name="up",
            parameters={"region": "us"},
            labels={"by": "me"},
            date="2026-12-01",
        )
    )
    return made


def again(machine: MachineDriver, run: RunId) -> Any:
    return machine.run(machine.do(command_to_repeat(machine.state, machine.run(run), owner="bo")))


def save_fix(machine: MachineDriver) -> None:
    inputs = {"region": Input("string", default="eu"), "new": Input("int", default=2)}
    machine.do(SavePipeline(name="up", jobs=chain("fixed"), inputs=inputs, labels={"team": "y"}))


@pytest.mark.parametrize("deleted", [None, 1, 0])
def test_run_again_keeps_pipeline_version_and_parameters_and_fires_triggers(
    machine: MachineDriver, deleted: int | None
) -> None:
    machine.run_job(FIRST, "a")  # runs for one date take turns
    save_fix(machine)
    if deleted is not None:
        machine.do(DeletePipeline(name="up", version=deleted))
    run = again(machine, FIRST)
    assert (run.pipeline, run.pipeline_version, run.rerun_of, run.owner) == ("up", 1, FIRST, "bo")
    assert (run.parameters, run.labels) == ({"region": "us", "old": 1}, {"team": "x", "by": "me"})
    assert run.date == "2026-12-01"
    machine.run_job(run.id, "a")
    assert list(machine.state.triggers["down.after"].waiting) == [FIRST, run.id]


def test_run_again_keeps_the_scheduled_time(machine: MachineDriver) -> None:
    machine.do(SetSchedule(name="s", pipeline="up", spec=ScheduleSpec(cron="0 0 * * *")))
    machine.do(TriggerSchedule(name="s"))
    first = machine.run(list(machine.state.runs)[-1])
    machine.wait(5000)
    assert again(machine, first.id).parameters[SCHEDULED_TIME] == first.parameters[SCHEDULED_TIME]


def test_the_latest_version_gets_the_parameters_that_it_declares(machine: MachineDriver) -> None:
    save_fix(machine)
    run = machine.run(machine.do(SubmitSaved(run=RunId("next"), name="up", rerun_of=FIRST)))
    assert (run.pipeline_version, list(run.jobs)) == (2, ["fixed"])
    assert (run.parameters, run.labels) == ({"region": "us", "new": 2}, {"team": "y", "by": "me"})
    assert machine.refuse(SubmitSaved(run=RunId("x"), name="down", rerun_of=FIRST)) == "unknown_run"


def test_a_deployed_service_is_not_started_outside_its_deployment(machine: MachineDriver) -> None:
    web = job("web", type="service")
    run = machine.do(DeployServices(run=RunId("d"), name="site", jobs=(web,), wait_ms=1000))
    assert machine.run_view(run).deployed == ("web",)
    with pytest.raises(Conflict) as refused:
        again(machine, run)
    assert refused.value.reason == "deployed_service"
    assert again(machine, machine.submit([web])).services


def test_a_worker_shows_the_slots_that_its_jobs_ask_for(machine: MachineDriver) -> None:
    worker = machine.join(slots=8)
    run = machine.submit(
        [job("none", resources={"slots": 0}), job("three", resources={"slots": 3})]
    )
    for name in "none", "three":
        machine.assign(run, name)
    view = worker_view(machine.state, machine.state.workers[worker])
    assert (view.running, view.slots_used) == (2, 3)
