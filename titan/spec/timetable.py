"""The dates and intervals of a schedule's runs. Needs time zone data, so apply never calls it.

A run's date is the day of its scheduled time in the schedule's zone. Its interval begins at the previous
scheduled time, so the intervals of a schedule have neither gaps nor overlaps.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from datetime import timedelta
from itertools import islice, takewhile

from titan.errors import Conflict
from titan.spec.cron import Calendar
from titan.spec.dates import Interval, day_of


def date_at(calendar: Calendar, at_ms: int) -> str:
    """The date of a firing at that moment."""
    day = calendar.moment(at_ms).date()
    return (day - timedelta(1) if at_ms < calendar.start_ms(day) else day).isoformat()


def interval_to(
    calendar: Calendar, last_ms: int, *, first_ms: int | None = None
) -> Interval | None:
    """The interval of the scheduled time `last_ms`, or of all from `first_ms` to it."""
    start_ms = calendar.last_before(last_ms if first_ms is None else first_ms)
    if start_ms is None:
        return None
    return Interval(calendar.moment(start_ms).isoformat(), calendar.moment(last_ms).isoformat())


def times_on(calendar: Calendar, first: str, last: str) -> Iterator[int]:
    """The scheduled times of the dates from `first` to `last`. Raises `ValueError` for what is no date."""
    end_ms = _end_ms(calendar, last)
    return takewhile(end_ms.__gt__, calendar.firings(calendar.start_ms(day_of(first)) - 1))


def has_several_times(calendar: Calendar, day: str) -> bool:
    """Tell whether the schedule fires more than once on that date."""
    return len(list(islice(times_on(calendar, day, day), 2))) > 1


def refuse_several_times(name: str, calendar: Calendar, day: str) -> None:
    """Raise `Conflict` if one run for the date would stand for several times of the named schedule."""
    if has_several_times(calendar, day):
        raise Conflict(
            f"{name} has several scheduled times on {day}, and each needs its own run",
            hint=shlex.join(["titan", "schedules", "backfill", name, "--dates", day]),
            reason="several_times",
        )


def interval_on(calendar: Calendar, day: str) -> Interval | None:
    """What the scheduled runs of that date cover together; None if there are none."""
    first_ms = next(times_on(calendar, day, day), None)
    last_ms = None if first_ms is None else calendar.last_before(_end_ms(calendar, day))
    return None if last_ms is None else interval_to(calendar, last_ms, first_ms=first_ms)


def backfill_options(
    calendar: Calendar, *, first_ms: int, last_ms: int, is_exact: bool = False
) -> tuple[str, ...]:
    """Return the options that select the missing times from `first_ms` through the date of `last_ms`.

    `is_exact` leaves out the later times of that date.
    """
    first, last = date_at(calendar, first_ms), date_at(calendar, max(first_ms, last_ms))
    has_earlier = next(times_on(calendar, first, first), first_ms) < first_ms
    since = ("--since", calendar.moment(first_ms).isoformat()) if has_earlier else ()
    next_ms = calendar.next_after(last_ms) if is_exact else None
    until: tuple[str, ...] = ()
    if next_ms and date_at(calendar, next_ms) == last:
        until = "--until", calendar.moment(next_ms).isoformat()
    return "--dates", first if first == last else f"{first}..{last}", *since, *until, "--missing"


def moved(calendar: Calendar, at_ms: int, *, offset_ms: int) -> int:
    """Add an offset to the time on the calendar's clocks.

    A time that a clock change repeats or skips counts as the change, so that moments keep their order.
    """
    seconds = int(offset_ms / 1000)
    if not seconds:
        return at_ms + offset_ms
    while (moment := calendar.moment(at_ms)).fold:
        at_ms -= (moment.second + 1) * 1000
    moment += timedelta(seconds=seconds)
    while calendar.moment(at_ms := round(moment.timestamp()) * 1000) != moment:
        moment += timedelta(seconds=60 - moment.second)
    return at_ms + offset_ms - seconds * 1000


def _end_ms(calendar: Calendar, day: str) -> int:
    try:
        return calendar.start_ms(day_of(day) + timedelta(1))
    except OverflowError:
        raise ValueError(f"{day} is at the end of the calendar") from None
