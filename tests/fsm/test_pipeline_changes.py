"""Pipelines, schedules and triggers change together or not at all."""

from __future__ import annotations

from unittest import mock

import pytest

from tests.fsm.driver import MachineDriver, chain
from titan.api.cluster import ListOrders
from titan.api.pipeline_changes import (
    ApplyPipelineChanges,
    PlanPipelineChanges,
    StagePipelineChanges,
)
from titan.api.pipelines import DeletePipeline, SavePipeline, SubmitSaved
from titan.api.schedules import DeleteSchedule, SetSchedule, TriggerSchedule
from titan.api.triggers import SetTriggers
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.queries.views import read
from titan.fsm.rules import namespace_capacity
from titan.limits import STAGE_TTL_MS
from titan.spec.model import Input, ScheduleSpec, TriggerSpec

DAILY = ScheduleSpec(cron="@daily")
STEPS = (
    SavePipeline(name="p", jobs=chain("a")),
    SetSchedule(name="p", pipeline="p", spec=DAILY),
    SetTriggers(pipeline="p", triggers={"k": TriggerSpec(on="key", what="x")}),
)
HOOK = TriggerSpec(on="webhook", what="github", secret="UNSET")


@pytest.mark.parametrize(
    ("wrong", "code"),
    [
        (SetTriggers(pipeline="p", triggers={"hook": HOOK}), "secret_unavailable"),
        (
            SetSchedule(name="p", pipeline="p", spec=DAILY, parameters={"x": 1}),
            "invalid_parameters",
        ),
        (SavePipeline(name="q", jobs=()), "invalid"),
        (DeletePipeline(name="q"), "unknown_pipeline"),
    ],
)
def test_one_refused_step_changes_nothing_and_the_plan_says_so(
    machine: MachineDriver, wrong, code
) -> None:
    state, steps = machine.state, (*STEPS, wrong)
    assert code in [one.code for one in read(state, PlanPipelineChanges(steps=steps)).values()]
    assert machine.refuse(ApplyPipelineChanges(steps=steps)) == code
    assert (state.pipelines, state.schedules, state.triggers) == ({}, {}, {})


def test_the_plan_compares_with_the_namespace_and_goes_stale(machine: MachineDriver) -> None:
    def plan(namespace="ml"):
        return read(seen_from(machine.state, namespace), PlanPipelineChanges(steps=STEPS))["p"]

    machine.do(ApplyPipelineChanges(steps=STEPS, owner="ann"), namespace="ml", who="ann")
    seen = seen_from(machine.state, "ml")
    assert seen.schedules["p"].owner == "ann"
    assert [(one.action, one.object, one.detail) for one in read(seen, ListOrders())] == [
        ("trigger.set", "p", "has p.k"),
        ("schedule.set", "p", "p at @daily UTC"),
        ("pipeline.save", "p", "version 1"),
    ]
    before = plan()
    assert (before.changes, len(plan("default").changes)) == ([], 3)
    machine.do(DeleteSchedule(name="p"), namespace="ml")
    assert plan().changes == ["schedule added (@daily UTC)"]
    stale = ApplyPipelineChanges(steps=STEPS, revisions={"p": before.revision})
    assert machine.refuse(stale, namespace="ml") == "stale_base"
    machine.do(ApplyPipelineChanges(steps=STEPS, revisions={"p": plan().revision}), namespace="ml")


def test_stale_versions_and_schedule_revisions_are_refused(machine: MachineDriver) -> None:
    _, revision, _ = machine.do(ApplyPipelineChanges(steps=STEPS, base_versions={"p": 0}))
    machine.do(SavePipeline(name="p", jobs=chain("fixed")))
    for base in (0, 1):
        assert (
            machine.refuse(ApplyPipelineChanges(steps=STEPS, base_versions={"p": base}))
            == "stale_base"
        )
    edit = SetSchedule(name="p", pipeline="p", spec=DAILY, if_revision=revision)
    machine.do(edit)
    assert machine.refuse(edit) == "stale_base"


def test_staged_steps_belong_to_their_client_and_expire(machine: MachineDriver) -> None:
    for batch in "ab":
        machine.do(StagePipelineChanges(batch=batch, part=0, steps=STEPS[:1]))
    assert not machine.state.pipelines
    final = ApplyPipelineChanges(batch="a", parts=1, steps=STEPS[1:])
    assert machine.refuse(final, client="other", request=1) == "stage_incomplete"
    assert machine.do(final)[0] == 1
    machine.wait(STAGE_TTL_MS)
    assert machine.refuse(ApplyPipelineChanges(batch="b", parts=1)) == "stage_incomplete"
    machine.do(ApplyPipelineChanges())
    assert not machine.state.pipeline_batches


def test_a_new_comment_updates_the_text_of_the_version_but_not_of_its_runs(
    machine: MachineDriver,
) -> None:
    first, second = "a" * 64, "b" * 64
    machine.do(SavePipeline(name="p", jobs=chain("a"), source_file=first))
    run = machine.do(SubmitSaved(run="r", name="p"))
    for text in (second, ""):  # the latter from a client that sends none
        assert machine.do(SavePipeline(name="p", jobs=chain("a"), source_file=text)) == 1
    assert machine.run(run).source_file == first
    assert machine.state.blob_refs == {first: 1, second: 1}


def test_a_firing_overrides_the_default_of_its_time(machine: MachineDriver) -> None:
    inputs = {"scheduled_time_ms": Input("int", default=0)}
    machine.do(SavePipeline(name="p", jobs=chain("a"), inputs=inputs))
    machine.do(STEPS[1])
    _, run, _ = machine.do(TriggerSchedule(name="p"))
    assert machine.run(run).parameters == {"scheduled_time_ms": machine.state.now_ms}


@pytest.mark.parametrize("limit", ["PIPELINES_MAX", "PIPELINES_BYTES_MAX"])
def test_a_full_namespace_does_not_block_others(monkeypatch, limit) -> None:
    machine = MachineDriver(version=9) if "BYTES" in limit else MachineDriver()
    machine.do(STEPS[0], namespace="ml")
    used = machine.state.pipelines_bytes["ml"] if "BYTES" in limit else 1
    monkeypatch.setattr(f"titan.fsm.rules.namespace_capacity.{limit}", used)
    other = SavePipeline(name="q", jobs=chain("a"))
    assert "in namespace ml" in machine.apply(other, namespace="ml").why
    assert machine.refuse(ApplyPipelineChanges(steps=(STEPS[0], other))) == "too_large"
    assert machine.do(other) == 1


def test_new_pipelines_do_not_each_count_those_of_other_namespaces(machine, monkeypatch) -> None:
    def saving(count: int) -> ApplyPipelineChanges:
        steps = (SavePipeline(name=f"p{number}", jobs=chain("a")) for number in range(count))
        return ApplyPipelineChanges(steps=tuple(steps))

    monkeypatch.setattr(namespace_capacity, "PIPELINES_MAX", 30)
    lookup = mock.Mock(wraps=namespace_capacity._namespace)
    monkeypatch.setattr(namespace_capacity, "_namespace", lookup)
    machine.do(saving(30))
    alone = lookup.call_count
    machine.do(saving(30), namespace="ml")
    assert lookup.call_count == 2 * alone
    assert machine.refuse(saving(31)) == "too_large"
