"""Joins intervals after a schedule's times or time zone have changed.

The calendar only knows the present times, so the last firing and the neighbouring runs decide. Only the
leader uses this, before it proposes a run.
"""

from __future__ import annotations

from titan.fsm.dates import needs
from titan.fsm.dates.coverage import is_whole_day
from titan.fsm.dates.results import timeline_of
from titan.fsm.dates.schedules import counts_for, recency
from titan.fsm.dates.timeline import day_with_one_time
from titan.fsm.state import lookups
from titan.fsm.state.model import State
from titan.fsm.state.records import Schedule
from titan.spec.cron import Calendar
from titan.spec.dates import Interval, ms_of
from titan.spec.namespaces import namespace_of, plain, qualified
from titan.spec.timetable import date_at


def joined(
    state: State,
    schedule: Schedule,
    calendar: Calendar,
    date: str,
    interval: Interval | None,
    *,
    is_due: bool = False,
) -> Interval | None:
    """Fit the calendar's interval to its neighbours. `is_due` is false for backfills and manual runs."""
    if interval is None:
        return None
    start_ms, end_ms = ms_of(interval.start), ms_of(interval.end)
    last = schedule.last_interval if is_due else None
    is_exact = needs.has_timeline(state, schedule.pipeline)
    if last is not None and ms_of(last.end) < end_ms:
        # In older editions, a daily run replaces the one that its date had at an earlier hour.
        is_replacing = (
            not is_exact
            and is_whole_day(last)
            and is_whole_day(interval)
            and last.end >= interval.start[: len(date)]
        )
        if not is_replacing and start_ms <= max(schedule.retimed_ms, ms_of(last.end)):
            return Interval(last.end, interval.end)
        if is_exact:  # the time before it was missed, or fires in the same batch
            return interval
    if not is_exact:
        return _joined_by_date(state, schedule, calendar, date, interval)
    if day_with_one_time(calendar, date) or day_with_one_time(
        calendar, date_at(calendar, start_ms)
    ):
        line = timeline_of(state, schedule, calendar, after_ms=start_ms, until_ms=end_ms)
        start_ms, end_ms = line.edge(start_ms), end_ms if is_due else line.edge(end_ms)
    return Interval(calendar.moment(start_ms).isoformat(), calendar.moment(end_ms).isoformat())


def _joined_by_date(
    state: State, schedule: Schedule, calendar: Calendar, date: str, interval: Interval
) -> Interval:
    """Return the calendar's interval for a whole date, from where the previous date's run ends to where the
    next one's begins. A next date that the backfill has yet to run follows this one instead."""
    if not is_whole_day(interval):
        return interval
    start, end = interval.start, interval.end
    previous = date_at(calendar, ms_of(start))
    if previous < date and (before := _covered(state, schedule, previous)):
        start = before.end if ms_of(before.end) != ms_of(start) else start
    next_ms = calendar.next_after(ms_of(end))
    if next_ms is not None and not (
        schedule.backfill and schedule.backfill.has_time_left(next_ms, next_ms)
    ):
        following = date_at(calendar, next_ms)
        after = _covered(state, schedule, following)
        if after and after.start.startswith(date) and ms_of(after.start) != ms_of(end):
            end = after.start
    return Interval(start, end) if ms_of(start) < ms_of(end) else interval


def _covered(state: State, schedule: Schedule, date: str) -> Interval | None:
    """Return the interval of the date's latest run, if the date has one run at a time."""
    record = needs.record_of(state, schedule.pipeline, date)
    results = needs.results_for(state, schedule, record.results) if record else []
    name = plain(schedule.pipeline)
    kept = [
        run
        for run in lookups.runs_named(state, namespace_of(schedule.pipeline), name, date=date)
        if qualified(run.namespace, run.pipeline) == schedule.pipeline
    ]
    runs = sorted((run for run in kept if counts_for(state, schedule, run)), key=recency)
    active = [run.interval for run in runs if not run.ended_ms]
    ended = [one.interval for one in results] or [run.interval for run in runs if run.ended_ms]
    known = [one for one in (*ended, *active) if one is not None]
    is_whole = all(one.start[: len(date)] < date for one in known)
    return known[-1] if known and is_whole else None
