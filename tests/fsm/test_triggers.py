"""Triggers: an event starts one run, however often it comes and whoever takes it."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.fsm.driver import MachineDriver, chain
from titan.api.channels import SetChannel
from titan.api.pipelines import DeletePipeline, SavePipeline, SubmitSaved
from titan.api.runs import CancelRun
from titan.api.secrets import KeepSecret
from titan.api.triggers import (
    DeleteTrigger,
    GetTrigger,
    ListTriggers,
    NoteTrigger,
    PauseTrigger,
    RejectDelivery,
    SetTriggers,
    TakeEvent,
    TryTrigger,
)
from titan.fsm.queries.views import read
from titan.ids import RunId
from titan.limits import TRIGGER_EVENTS_KEPT, TRIGGER_HOPS_MAX, TRIGGER_REMEMBERED_MAX
from titan.master.duties.event_triggers import command_for
from titan.master.http.hook_payloads import Payload, evaluate
from titan.spec import triggers as declared
from titan.spec.model import Input, TriggerSpec

PUSH = TriggerSpec(
    on="webhook",
    what="github",
    secret="HOOK",
    when="kind == 'push'",
    parameters={"commit": "${{ event.after }}"},
)


@pytest.fixture
def machine() -> MachineDriver:
    made = MachineDriver()
    made.do(KeepSecret(name="HOOK", sealed=b"x", key="k", by="ann"))
    made.do(SavePipeline(name="build", jobs=chain("a"), inputs={"commit": Input("string")}))
    made.do(SetTriggers(pipeline="build", triggers={"push": PUSH}, owner="ann"))
    return made


def event(machine: MachineDriver, ident: str, **fields: Any) -> TakeEvent:
    fields = {"outcome": "started", "parameters": {"commit": "abc"}} | fields
    fields.setdefault("revision", machine.state.triggers["build.push"].revision)
    return TakeEvent(name="build.push", id=ident, what="push", **fields)


def test_an_event_that_comes_again_starts_no_second_run(machine: MachineDriver) -> None:
    outcome, run, why, again = machine.do(event(machine, "1"))
    assert (outcome, why, again) == ("started", "", False)
    assert machine.do(event(machine, "1")) == ["started", run, "", True]
    assert machine.do(event(machine, "2"))[1] != run
    made = machine.run(run)
    assert (made.trigger, made.owner, made.parameters) == ("build.push", "ann", {"commit": "abc"})
    view = read(machine.state, GetTrigger(name="build.push"))
    assert [(one.id, one.run == run, one.repeats) for one in view.events] == [
        ("1", True, 1),
        ("2", False, 0),
    ]
    assert len(machine.state.runs) == 2


def test_it_stays_one_run_when_the_trigger_is_declared_again(machine: MachineDriver) -> None:
    run = machine.do(event(machine, "1"))[1]
    old = event(machine, "2")
    machine.do(SetTriggers(pipeline="build", triggers={"push": PUSH, "more": PUSH}))
    assert machine.refuse(old) == "stale_trigger"
    assert machine.do(event(machine, "1")) == ["started", run, "", True]
    machine.do(SetTriggers(pipeline="build", triggers={"more": PUSH}))
    assert [one.name for one in read(machine.state, ListTriggers())] == ["build.more"]
    assert machine.do(DeleteTrigger(name="build.more")) is True
    assert machine.do(DeleteTrigger(name="build.more")) is False


def test_what_starts_nothing_says_why_and_may_fail_only_until_it_is_mended(
    machine: MachineDriver,
) -> None:
    skipped = event(machine, "1", outcome="skipped", why="when: no")
    assert machine.do(skipped) == ["skipped", "", "when: no", False]
    assert machine.do(event(machine, "1")) == ["skipped", "", "when: no", True]
    wrong = machine.do(event(machine, "2", parameters={"other": 1}))
    assert wrong[0] == "failed"
    assert "other" in wrong[2]
    outcome, run, _, again = machine.do(event(machine, "2"))
    assert (outcome, again) == ("started", False)
    [_, last] = machine.state.triggers["build.push"].events
    assert (last.run, last.repeats) == (run, 1)
    machine.do(PauseTrigger(name="build.push", is_paused=True))
    assert machine.do(event(machine, "3"))[2] == "the trigger is paused"
    machine.do(PauseTrigger(name="build.push", is_paused=False))
    machine.do(DeletePipeline(name="build"))
    assert machine.do(event(machine, "4"))[0] == "failed"


def test_people_are_told_of_an_event_that_could_start_nothing(machine: MachineDriver) -> None:
    machine.do(SetChannel(name="ops", address="https://x/"))
    for ident in "12":
        machine.do(event(machine, ident, parameters={"other": 1}))
    [notice] = machine.state.notices.values()
    assert (notice.subject.name, "other" in notice.subject.what) == ("build.push", True)
    machine.do(event(machine, "1"))
    assert [one.is_over for one in machine.state.notices.values()] == [False, True]


def test_only_so_many_events_are_remembered(machine: MachineDriver) -> None:
    trigger = machine.state.triggers["build.push"]
    for number in range(TRIGGER_EVENTS_KEPT + 5):
        machine.do(event(machine, str(number), outcome="skipped"))
    assert len(trigger.events) == TRIGGER_EVENTS_KEPT
    assert machine.do(event(machine, "0")) == ["skipped", "", "duplicate event", True]
    assert len(trigger.seen) == TRIGGER_EVENTS_KEPT + 5 < TRIGGER_REMEMBERED_MAX


@pytest.mark.parametrize(
    ("changed", "said"),
    [
        ({"secret": "NONE"}, "secret NONE not found"),
        ({"secret": ""}, "is required to verify"),
        ({"what": "gitub"}, "is not one of github"),
        ({"when": "params.x"}, "unknown name 'params'; available names: event, kind"),
        ({"parameters": {"commit": "${{ outputs.a }}"}}, "unknown name 'outputs'"),
        ({"parameters": {"nobody": 1}}, "unknown parameter 'nobody'"),
    ],
)
def test_a_trigger_that_cannot_work_is_refused(
    machine: MachineDriver, changed: dict[str, Any], said: str
) -> None:
    spec = msgspec.structs.replace(PUSH, **changed)
    outcome = machine.apply(SetTriggers(pipeline="build", triggers={"x": spec}))
    assert said in outcome.why  # type: ignore[union-attr]


def test_a_trial_says_what_would_happen_and_does_nothing(machine: MachineDriver) -> None:
    index = machine.state.index
    trial = read(
        machine.state, TryTrigger(name="build.push", event=b'{"after": "f00"}', kind="push")
    )
    assert (trial.outcome, trial.parameters) == ("started", {"commit": "f00"})
    trial = read(machine.state, TryTrigger(name="build.push", event=b"{}", kind="push"))
    assert trial.outcome == "failed"
    assert "key 'after' not found" in trial.why
    assert read(machine.state, TryTrigger(name="build.push", event=b"{}")).outcome == "skipped"
    assert (machine.state.index, machine.state.runs) == (index, {})


def after(machine: MachineDriver, on: str, what: str, **fields: Any) -> None:
    spec = TriggerSpec(on=on, what=what, **fields)
    machine.do(SetTriggers(pipeline="build", triggers={"x": spec}))


def look(machine: MachineDriver) -> list[Any]:
    """As the leader does: everything that waits, once."""
    trigger = machine.state.triggers["build.x"]
    return [
        machine.do(command_for(machine.state, trigger, subject))
        for subject in list(trigger.waiting)
    ]


def test_the_end_of_a_pipeline_starts_another_with_its_outputs(machine: MachineDriver) -> None:
    machine.do(SavePipeline(name="etl", jobs=chain("count"), inputs={"day": Input(default="mon")}))
    taken = {"commit": "${{ event.outputs.count.rows }} of ${{ event.params.day }}"}
    after(machine, "pipeline", "et*", parameters=taken)
    run, other = RunId("r-" + "1" * 20), RunId("r-" + "2" * 20)
    machine.do(SubmitSaved(run=run, name="etl"))
    machine.run_job(run, "count", output=b'{"rows": 7}')
    [[outcome, started, _, _]] = look(machine)
    assert (outcome, machine.run(started).parameters) == ("started", {"commit": "7 of mon"})
    assert look(machine) == []
    machine.run_job(started, "a")  # its own end starts it no more
    machine.do(SubmitSaved(run=other, name="etl"))
    machine.do(CancelRun(run=other))
    [[outcome, _, why, _]] = look(machine)
    assert (outcome, why[:15]) == ("skipped", "it is CANCELLED")


def test_pipelines_that_start_each_other_come_to_an_end(machine: MachineDriver) -> None:
    machine.do(SavePipeline(name="back", jobs=chain("a")))
    after(machine, "pipeline", "back")
    back = {"x": TriggerSpec(on="pipeline", what="build")}
    machine.do(SetTriggers(pipeline="back", triggers=back))
    run = RunId("r-" + "1" * 20)
    machine.do(SubmitSaved(run=run, name="build"))
    started = [run]
    while started:
        machine.run_job(started.pop(), "a")
        for trigger in machine.state.triggers.values():
            for subject in list(trigger.waiting):
                answer = machine.do(command_for(machine.state, trigger, subject))
                started += [answer[1]] if answer[1] else []
    assert len(machine.state.runs) == TRIGGER_HOPS_MAX + 1
    assert "chained triggers" in answer[2]


def test_files_are_remembered_as_long_as_they_lie_there(machine: MachineDriver) -> None:
    after(machine, "files", "/in/*")
    trigger = machine.state.triggers["build.x"]
    arrived = TakeEvent(name="build.x", revision=trigger.revision, id="/in/a@1", outcome="started")
    run = machine.do(arrived)[1]
    assert machine.do(arrived) == ["started", run, "", True]
    machine.do(NoteTrigger(name="build.x", revision=trigger.revision, gone=(run,), problem="full"))
    assert (trigger.seen, trigger.events, trigger.problem) == ({}, (), "full")


def test_an_event_skipped_during_a_pause_can_be_redelivered(machine: MachineDriver) -> None:
    machine.do(PauseTrigger(name="build.push", is_paused=True))
    assert machine.do(event(machine, "1"))[0] == "skipped"
    machine.do(PauseTrigger(name="build.push", is_paused=False))
    assert [machine.do(event(machine, "1"))[0] for _ in range(2)] == ["started"] * 2
    assert len(machine.state.runs) == 1


def test_rejections_notify_once_and_displace_no_event(machine: MachineDriver) -> None:
    machine.do(SetChannel(name="ops", address="https://x/"))
    machine.do(event(machine, "1"))
    for number in range(60):
        machine.do(RejectDelivery(name="build.push", sender="::1", why=str(number)))
    machine.do(event(machine, "2"))
    view = read(machine.state, GetTrigger(name="build.push"))
    assert (len(view.events), len(view.rejected)) == (2, 10)
    assert (view.problem, view.last_error) == ("", "a delivery was rejected: 59")
    assert [one.is_over for one in machine.state.notices.values()] == [False, True]


def test_the_password_of_a_url_is_not_shown(machine: MachineDriver) -> None:
    spec = TriggerSpec(on="files", what="sftp://ann@example.org:p@ss@host:22/a@b/*")
    machine.do(SetTriggers(pipeline="build", triggers={"in": spec}))
    assert (
        read(machine.state, ListTriggers())[0].spec.what
        == "sftp://ann@example.org:***@host:22/a@b/*"
    )


@pytest.mark.parametrize(
    ("when", "outcome"),
    [
        ("event.params.env == 'prod'", "skipped"),
        ("event['state'] == 'FAILED'", "started"),
        ("kind != ''", "started"),
        ("True", "started"),
    ],
)
def test_a_filter_does_not_extend_a_trigger_to_failed_runs(when: str, outcome: str) -> None:
    failed = declared.Event({"state": "FAILED", "params": {"env": "prod"}}, "FAILED")
    assert (
        declared.judge(TriggerSpec(on="pipeline", what="etl", when=when), failed).outcome == outcome
    )


def test_a_deleted_ref_starts_a_run_only_on_request() -> None:
    deleted = declared.Event({"after": "0" * 40, "deleted": True}, "push")
    assert declared.judge(PUSH, deleted).outcome == "skipped"
    form = declared.written({"a": PUSH})["a"]
    cleanup = declared.read({"a": form | {"when": "event.deleted"}})["a"]
    assert declared.judge(cleanup, deleted).outcome == "started"
    with pytest.raises(ValueError, match="write False"):
        declared.read({"a": form | {"when": "event.deleted == false"}})


def test_a_slack_command_may_have_no_text() -> None:
    spec = TriggerSpec(on="webhook", what="slack", parameters={"text": "${{ event.text }}"})
    headers = {"content-type": "application/x-www-form-urlencoded"}
    assert evaluate(Payload(spec, headers, b"command=/go&text=")).verdict.parameters == {"text": ""}
