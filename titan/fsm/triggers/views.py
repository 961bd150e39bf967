"""What people see of triggers."""

from __future__ import annotations

from urllib.parse import quote

import msgspec

from titan.api.paging import page_of_names
from titan.api.triggers import (
    EventView,
    GetTrigger,
    ListTriggers,
    Missing,
    TrialView,
    TriggerView,
    TryTrigger,
    TryUpstream,
)
from titan.errors import NotFound, UserError
from titan.fsm.dates import calendars
from titan.fsm.dates.timeline import calendar_of
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.pipelines import handlers as pipelines
from titan.fsm.state import lookups
from titan.fsm.state.model import State
from titan.fsm.state.triggers import Happened, Trigger
from titan.spec.dates import problem_of as problem_of_date
from titan.spec.model import TriggerSpec
from titan.spec.namespaces import in_address, plain
from titan.spec.stores import redacted
from titan.spec.triggers import (
    DATE,
    FAILED,
    KEY,
    PIPELINE,
    SKIPPED,
    STARTED,
    WEBHOOK,
    Event,
    Verdict,
    judge,
    why_not,
)
from titan.spec.typed_values import typed_json

HOOKS = "/api/v1/hooks/"


def trigger_view(state: State, trigger: Trigger, *, with_events: bool) -> TriggerView:
    """A trigger as people see it."""
    return TriggerView(
        name=trigger.name,
        pipeline=trigger.pipeline,
        spec=msgspec.structs.replace(trigger.spec, what=redacted(trigger.spec.what)),
        path=in_address(HOOKS + quote(trigger.name, safe=""), state.namespace)
        if trigger.spec.on == WEBHOOK
        else "",
        owner=trigger.owner,
        is_paused=trigger.is_paused,
        set_ms=trigger.set_ms,
        from_file=trigger.from_file,
        waiting=len(trigger.waiting),
        problem=problem_of(trigger),
        last_error=trigger.last_error,
        last_error_ms=trigger.last_error_ms,
        rejected=tuple(map(_event, trigger.rejected if with_events else ())),
        counts={**trigger.counts, **({"lost": trigger.lost} if trigger.lost else {})},
        events=tuple([_event(each) for each in trigger.events] if with_events else []),
        dates=calendars.date_views(state, trigger) if trigger.spec.on == DATE else (),
        last=_event(trigger.events[-1]) if trigger.events else None,
    )


def problem_of(trigger: Trigger) -> str:
    """Why the trigger is failing: its source, or its latest attempt to start a run."""
    if trigger.problem:
        return trigger.problem.replace(trigger.spec.what, redacted(trigger.spec.what))
    if trigger.spec.on == KEY and trigger.last_error_ms > trigger.set_ms:  # See `has_lost_write`.
        return f"could not start a run: {trigger.last_error}; deploy it, and write that key again"
    last = next((one for one in reversed(trigger.events) if one.outcome != SKIPPED), None)
    if last is None or last.outcome != FAILED or last.at_ms < trigger.set_ms:
        return ""
    return f"could not start a run: {last.why}"


def _event(event: Happened) -> EventView:
    return EventView(**msgspec.structs.asdict(event))


def list_triggers(state: State, query: ListTriggers) -> list[TriggerView]:
    """Answers `ListTriggers`."""
    names = lookups.triggers(state).of(query.pipeline) if query.pipeline else state.triggers
    page = page_of_names(names, query)
    return [trigger_view(state, state.triggers[name], with_events=False) for name in page]


def get_trigger(state: State, query: GetTrigger) -> TriggerView:
    """Answers `GetTrigger`."""
    return trigger_view(state, known_trigger(state, query.name), with_events=True)


def trial_verdict(spec: TriggerSpec, query: TryTrigger) -> Verdict:
    """Judge a sample event. This grows with the event, and needs no state."""
    try:
        event = Event(typed_json(query.event), query.kind)
    except ValueError as error:
        raise UserError(f"the event {error}") from None
    return judge(spec, event)


def try_trigger(state: State, query: TryTrigger, *, found: Verdict | None = None) -> TrialView:
    """Answers `TryTrigger`. `found` is the `trial_verdict`, if the caller has it."""
    trigger = known_trigger(state, query.name)
    found = found or trial_verdict(trigger.spec, query)
    outcome, why = found.outcome, found.why
    if outcome == STARTED:
        version = pipelines.find_version(state, trigger.pipeline, 0)
        refusal = (
            version
            if isinstance(version, Rejected)
            else pipelines.why_not_given(
                trigger.pipeline,
                version,
                found.parameters,
                cluster=state.version,
                is_dated=trigger.spec.on == PIPELINE,
            )
        )
        if refusal is not None:
            outcome, why = FAILED, refusal.why
    return TrialView(
        trigger=trigger.name,
        pipeline=trigger.pipeline,
        outcome=outcome,
        parameters=found.parameters,
        why=why,
        is_paused=trigger.is_paused,
    )


def try_upstream(state: State, query: TryUpstream) -> list[Missing]:
    """Answers `TryUpstream`."""
    if problem := why_not({"upstream": query.trigger}) or problem_of_date(query.date, None):
        raise UserError(problem)
    if not query.date:
        raise UserError("a date is required")
    name, when = plain(query.pipeline), query.schedule
    trigger = Trigger(name=name, pipeline=name, spec=query.trigger)
    clock = calendar_of(when.cron, when.timezone) if when else None
    return calendars.missing_on_trial(state, trigger, query.date, clock=clock)


def known_trigger(state: State, name: str) -> Trigger:
    trigger = state.triggers.get(name)
    if trigger is None:
        raise NotFound(f"unknown trigger '{name}'")
    return trigger
