"""A cached job never answers for another date."""

from __future__ import annotations

from typing import Any

import pytest

from tests.fsm.driver import MachineDriver
from tests.fsm.test_run_dates import by_key_alone, env_of, saved, starting
from titan.api.jobs import AssignAttempt, FinishAttempt
from titan.api.pipelines import SavePipeline
from titan.api.schedules import SetSchedule, TriggerSchedule
from titan.api.triggers import SetTriggers
from titan.fsm.state.model import is_ready
from titan.master.requests.writes import dated
from titan.spec import triggers
from titan.spec.model import Input, JobSpec, ScheduleSpec

LOAD = "echo ${{ run.date }} > stage"


def command(name: Any, text: str, *parents: Any, **more: Any) -> JobSpec:
    return JobSpec(
        id=name, shell=text.encode(), depends_on=parents, expressions="${{" in text, **more
    )


def cached(text: str, *parents: str) -> JobSpec:
    return command("a", text, *parents, cache_ms=10**6)


def runs_on(machine: MachineDriver, day: str, *, with_output: str = "") -> bool:
    """Whether the cached job had to run."""
    run = machine.run(machine.do(starting(machine, day)))
    for _ in range(8):
        machine.wait(1)
        for one in list(machine.state.runs.values()):
            for job in filter(is_ready, list(one.jobs.values())):
                machine.do(AssignAttempt(run=one.id, job=job.id, worker="w1"))
                output = b'"ok"' if job.id == with_output else b""
                machine.do(FinishAttempt(attempt=job.live, exit_code=0, output=output))
    assert run.state.value == "COMPLETED"
    return bool(run.jobs["a"].attempts)


@pytest.mark.parametrize(
    ("above", "with_output", "is_dated"),
    [
        ([command("up", LOAD)], "", True),
        ([command("up", "echo $TITAN_RUN_DATE > stage")], "", True),
        ([command("up", "echo ${{ get(run, 'date', 'x') }} > stage")], "", True),
        ([command("load", LOAD), command("up", "echo ok", "load")], "up", True),
        ([command("other", LOAD), command("up", "loader")], "", True),
        ([JobSpec(id="up", type="pipeline", pipeline="inner")], "", True),
        ([command("up", LOAD)], "up", True),
        ([command("other", LOAD), command("up", "echo 1 > stage")], "", False),
        ([command("up", "/opt/load $TITAN_PARAM_scheduled_time_ms")], "", True),
    ],
)
def test_a_job_below_a_dated_job_depends_on_the_date(above, with_output, is_dated, monkeypatch):
    by_key_alone(monkeypatch)
    machine = MachineDriver()
    machine.join()
    machine.do(SavePipeline(name="inner", jobs=(command("load", LOAD),)))
    machine.do(SavePipeline(name="p", jobs=(*above, cached("cat stage", "up"))))
    days = ("2026-12-01", "2026-12-02", "2026-12-02")
    ran = [runs_on(machine, day, with_output=with_output) for day in days]
    assert ran == [True, is_dated, False]


def test_a_date_is_not_served_what_was_made_before_its_loader_was_fixed(monkeypatch):
    by_key_alone(monkeypatch)
    machine = MachineDriver()
    machine.join()
    for text in (LOAD, f"{LOAD}; echo fixed >> stage"):
        machine.do(SavePipeline(name="p", jobs=(command("up", text), cached("cat stage", "up"))))
        assert runs_on(machine, "2026-12-01")


@pytest.mark.parametrize("use", ["expression", "parameter", "trigger", ""])
@pytest.mark.parametrize(
    ("text", "is_unseen"),
    [
        ("cd /dir && ./ext.sh > $TITAN_OUTPUT", True),
        ("echo $(extract --all)", True),
        ("bash wrapper.sh", True),
        ("npm ci && echo 'a; b' 2>&1 | tee log", False),
    ],
)
def test_unseen_code_always_gets_the_date(use, text, is_unseen, monkeypatch):
    by_key_alone(monkeypatch)
    inputs = {"day": Input("date", default="2026-01-01")} if use == "parameter" else {}
    other = command("b", LOAD if use == "expression" else "true")
    machine = saved(cached(text), other, inputs=inputs)
    machine.join()
    if use == "trigger":
        machine.do(SetTriggers(pipeline="p", triggers=triggers.read({"d": {"deadline": "1h"}})))
    is_dated = is_unseen
    assert [runs_on(machine, day) for day in ("2026-12-01", "2026-12-02")] == [True, is_dated]
    run = machine.do(starting(machine, "2026-12-03"))
    assert ("TITAN_RUN_DATE" in env_of(machine, run)) == is_dated


@pytest.mark.parametrize("edition", [1, 2])
def test_a_scheduled_pipeline_of_edition_1_without_dates_keeps_its_hits(edition):
    machine = saved(command("a", "make tools", cache_ms=10**9, edition=edition))
    machine.join()
    machine.do(SetSchedule(name="s", pipeline="p", spec=ScheduleSpec(cron="0 0 * * *")))
    ran = []
    for _ in range(2):
        machine.wait(86_400_000)
        start = dated(
            machine.state,
            TriggerSchedule(name="s"),
            namespace="default",
            now_ms=machine.state.now_ms,
        )
        machine.do(start)
        machine.wait(1)
        run = machine.run(list(machine.state.runs)[-1])
        assert run.date
        ran.append(not run.ended_ms)
        if ran[-1]:
            machine.run_job(run.id, "a")
    assert ran == [True, edition == 2]
