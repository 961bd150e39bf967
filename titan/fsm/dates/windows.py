"""Finds the upstream runs that a scheduled run of edition 3 waits for: those that end in its window.

The window is the run's interval, moved by the trigger's offset. This needs calendars, so the leader
decides, and apply only records the periods that a run has read.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, timedelta
from typing import Final

from msgspec.structs import replace

from titan.api.triggers import Missing
from titan.fsm.dates import coverage, needs
from titan.fsm.dates.timeline import Timeline, Timelines, calendar_of, time_before
from titan.fsm.state.model import State
from titan.fsm.state.records import Schedule
from titan.fsm.state.triggers import DatedRun, Trigger
from titan.limits import LEDGER_RESULTS_MAX, UPSTREAM_DAYS_BACK_MAX
from titan.spec.dates import Interval, Period, date_at_midnight, day_of, midnight_ms, ms_of, time_of
from titan.spec.namespaces import plain
from titan.spec.timetable import backfill_options, date_at, moved

_DAY_MS: Final = 86_400_000


def upstream_needs(
    state: State, trigger: Trigger, own: DatedRun, *, lines: Timelines
) -> tuple[tuple[Period, ...], list[Missing]]:
    """Return the periods that a run reads, and for each the first reason why it is not ready."""
    window = needs.window_of(state, trigger, own)
    if window is None or own.interval is None:
        return (), []
    offset_ms, mine = trigger.spec.offset_ms, needs.schedules_of(state, trigger.pipeline)
    clock = mine.get(own.schedule) or next(iter(mine.values()), None)
    if clock and (calendar := calendar_of(clock.spec.cron, clock.spec.timezone)):
        window = (
            moved(calendar, ms_of(own.interval.start), offset_ms=offset_ms),
            moved(calendar, ms_of(own.interval.end), offset_ms=offset_ms),
        )
    found = []
    for name in trigger.spec.upstream:
        pipeline = needs.beside(trigger.pipeline, name)
        schedules = needs.schedules_of(state, pipeline).values()
        found += [_of_schedule(lines, schedule, window) for schedule in schedules]
        if not schedules:
            found.append(_of_dates(state, pipeline, own.interval, window, offset_ms=offset_ms))
    periods = tuple(replace(period, window_ms=window) for period, _ in found)
    return periods, [reason for _, reason in found if reason]


def _of_schedule(
    lines: Timelines, schedule: Schedule, window: tuple[int, int]
) -> tuple[Period, Missing | None]:
    name, calendar = (
        plain(schedule.pipeline),
        calendar_of(schedule.spec.cron, schedule.spec.timezone),
    )
    if calendar is None:
        return Period(name, "", ""), Missing(
            name, "", "has a schedule that this master cannot read"
        )
    after_ms, loaded_ms = window[0], coverage.LATEST_MS
    while after_ms < loaded_ms:  # the runs of an earlier, coarser calendar can reach further back
        loaded_ms = time_before(calendar, after_ms + 1) or after_ms
        line = lines.covering(schedule, calendar, after_ms=after_ms, until_ms=window[1])
        after_ms, until_ms = line.needed(schedule, *window)
    first_ms = line.time_for(after_ms)
    period = Period(
        name, date_at(calendar, first_ms), date_at(calendar, until_ms), after_ms, until_ms
    )
    if schedule.backfill is not None:  # or the run would be redone after each of its times
        at_ms = max(first_ms, calendar.next_after(schedule.backfill.done_ms) or 0)
        if schedule.backfill.has_time_left(at_ms, until_ms):
            return period, Missing(name, date_at(calendar, at_ms), "is being backfilled")
    return period, next(_unready(line, schedule, after_ms, until_ms), None)


def _unready(line: Timeline, schedule: Schedule, after_ms: int, until_ms: int) -> Iterator[Missing]:
    for part in coverage.between(line.parts, after_ms, until_ms):
        if part.place is None:
            at_ms = line.time_for(max(part.start_ms, after_ms))
            yield no_run(schedule, at_ms, last_ms=line.time_for(until_ms - 1), is_exact=True)
        else:
            date, run, _ = line.runs[part.place]
            if why := needs.why_not_current(run):
                yield Missing(plain(schedule.pipeline), date, why, run.run)


def gap_before(state: State, schedule: Schedule, start_ms: int) -> list[Missing]:
    """Return the first scheduled time of the gap between an interval and the runs before it."""
    calendar = calendar_of(schedule.spec.cron, schedule.spec.timezone)
    if calendar is None:
        return []
    line = Timeline.of_ledger(state, schedule, calendar, after_ms=start_ms, until_ms=start_ms)
    [part] = coverage.between(line.parts, start_ms - 1, start_ms)
    at_ms = line.time_for(start_ms - 1)
    is_gap = part.place is None and part.start_ms > coverage.EARLIEST_MS
    if not is_gap or line.edge(at_ms) != start_ms:
        return []
    return [no_run(schedule, line.time_for(part.start_ms), last_ms=at_ms)]


def no_run(schedule: Schedule, at_ms: int, *, last_ms: int = 0, is_exact: bool = False) -> Missing:
    """Describe a scheduled time without a run. The keywords are those of `backfill_options`."""
    calendar = calendar_of(schedule.spec.cron, schedule.spec.timezone)
    assert calendar is not None
    name, date = plain(schedule.name), date_at(calendar, at_ms)
    why = f"{needs.NO_RUN} of schedule {name} for {calendar.moment(at_ms):%H:%M:%S}"
    is_coming = at_ms in schedule.queue or (
        schedule.backfill is not None and schedule.backfill.has_time_left(at_ms, at_ms)
    )
    if is_coming or at_ms > schedule.last_nominal_ms:
        resume = ("schedules", "resume", name) if schedule.is_paused and not is_coming else ()
        return Missing(plain(schedule.pipeline), date, why, at_ms=at_ms, remedy=resume)
    options = backfill_options(calendar, first_ms=at_ms, last_ms=last_ms, is_exact=is_exact)
    remedy = ("schedules", "backfill", name, *options, "--failed")
    return Missing(plain(schedule.pipeline), date, why, at_ms=at_ms, remedy=remedy)


def _of_dates(
    state: State, pipeline: str, interval: Interval, window: tuple[int, int], *, offset_ms: int
) -> tuple[Period, Missing | None]:
    """Find the dates of a pipeline without a schedule.

    If no schedule is above it either, a date counts at its midnight on the waiting run's clock.
    """
    sources, dates = needs.sources_of(state, pipeline), list[str]()
    on_clock = (
        round(time_of(edge).replace(tzinfo=UTC).timestamp()) * 1000 + offset_ms
        for edge in (interval.start, interval.end)
    )
    after_ms, until_ms = window if sources else on_clock
    days = range(until_ms // _DAY_MS + 1, after_ms // _DAY_MS - UPSTREAM_DAYS_BACK_MAX, -1)
    for date in filter(
        None, (date_at_midnight(day * _DAY_MS) for day in days[:LEDGER_RESULTS_MAX])
    ):
        end_ms = _end_of_date(state, pipeline, sources, date) if sources else midnight_ms(date)
        if end_ms and end_ms <= until_ms:
            if dates and end_ms <= after_ms:
                break
            dates.append(date)
    dates = dates[::-1] or [time_of(interval.end).date().isoformat()]
    lacking = (reason for date in dates for reason in needs.lacking(state, pipeline, date))
    return Period(plain(pipeline), dates[0], dates[-1]), next(lacking, None)


def _end_of_date(state: State, pipeline: str, sources: list[list[Schedule]], date: str) -> int:
    """Return where the date's interval ends, as in `needs.interval_for`, or 0 if it will have no run."""
    record = needs.record_of(state, pipeline, date)
    if record and record.runs and (interval := record.runs[-1].interval):
        return ms_of(interval.end)
    return min(max(last_time_on(schedule, date) for schedule in source) for source in sources)


def last_time_on(schedule: Schedule, date: str) -> int:
    """Return the last scheduled time of a date, or 0 if it has none."""
    calendar, day = calendar_of(schedule.spec.cron, schedule.spec.timezone), day_of(date)
    if calendar is None or day == day.max:
        return 0
    at_ms = time_before(calendar, calendar.start_ms(day + timedelta(1)))
    return at_ms if date_at(calendar, at_ms) == date else 0
