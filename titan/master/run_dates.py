"""The interval of a manual run for a date. The leader adds it, because apply has no time zones."""

from __future__ import annotations

from contextlib import suppress
from typing import TypeVar

from msgspec.structs import replace

from titan.api.pipelines import SubmitSaved
from titan.api.schedules import TriggerSchedule
from titan.fsm.schedules.dates import schedules_of
from titan.fsm.state.model import State
from titan.fsm.triggers.needs import date_trigger
from titan.fsm.triggers.seams import joined
from titan.spec.cron import Calendar
from titan.spec.edition_rules import Rule
from titan.spec.inputs import date_given, date_parameter
from titan.spec.namespaces import plain, qualified
from titan.spec.timetable import date_at, interval_on, interval_to, refuse_several_times
from titan.spec.version_gates import Since

_Start = TypeVar("_Start", bound=SubmitSaved | TriggerSchedule)


def _date_given(state: State, command: SubmitSaved, pipeline: str) -> str:
    """A rerun with the same parameter keeps the date that it had."""
    saved = state.pipelines.get(pipeline)
    version = saved and saved.versions.get(command.version or saved.latest.number)
    if not version or not (day := date_parameter(version.inputs)):
        return ""
    original = state.runs.get(command.rerun_of)
    if original is not None and original.parameters.get(day) == command.parameters.get(day):
        return ""
    supplied = [one.spec.parameters | one.parameters for one in schedules_of(state, pipeline)]
    if (trigger := date_trigger(state, pipeline)) is not None:
        supplied.append(trigger.spec.parameters)
    return date_given(version.inputs, command.parameters, supplied=supplied)


def dated(state: State, command: _Start, *, namespace: str, now_ms: int) -> _Start:
    """The command with the interval that the schedule has on its date, if it has one.

    A schedule that is run without a date runs for its latest scheduled time, and a pipeline for that
    of its date parameter. In edition 3, a date with several scheduled times raises `Conflict`.
    """
    if state.version < Since.RUN_DATES or command.interval is not None:
        return command
    name = qualified(namespace, command.name)
    if isinstance(command, SubmitSaved):
        if not command.date and (date := _date_given(state, command, name)):
            command = replace(command, date=date)
        schedules = schedules_of(state, name) if command.date else []
    else:
        schedules = [state.schedules[name]] if name in state.schedules else []
    for schedule in schedules if command.date else ():
        saved = state.pipelines.get(schedule.pipeline)
        if saved and Rule.RUN_PER_TIME.applies(saved.latest.edition):
            with suppress(ValueError):
                calendar = Calendar(schedule.spec.cron, timezone=schedule.spec.timezone)
                refuse_several_times(plain(schedule.name), calendar, command.date)
    times = {(one.spec.cron, one.spec.timezone) for one in schedules}
    if len(times) != 1:
        return command
    cron, timezone = times.pop()
    # Apply refuses a wrong date, and a run that needs an interval which this master cannot compute.
    with suppress(ValueError):
        calendar = Calendar(cron, timezone=timezone)
        if command.date:
            whole = interval_on(calendar, command.date)
            interval = joined(state, schedules[0], calendar, command.date, whole)
            return replace(command, interval=interval)
        if (at_ms := calendar.last_before(now_ms + 1)) is not None:
            date = date_at(calendar, at_ms)
            interval = joined(state, schedules[0], calendar, date, interval_to(calendar, at_ms))
            return replace(command, date=date, interval=interval, is_now=True)
    return command
