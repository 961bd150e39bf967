"""A schedule with the times at which it fires next, as HTTP answers and commands print it.

The calendar is that of whoever asks; when something really fires is the leader's to say.
"""

from __future__ import annotations

from itertools import chain, islice, pairwise
from typing import Final

import msgspec

from titan.api.schedules import ScheduleView
from titan.limits import SCHEDULE_AHEAD_MS
from titan.spec.cron import Calendar, shared_calendar

UPCOMING: Final = 10  # times that are shown of one schedule


class Nominal(msgspec.Struct, frozen=True):
    """A time at which something fires; `local`: in the zone's own time. `note` tells of a clock change."""

    at_ms: int
    local: str
    note: str


class Scheduled(msgspec.Struct, frozen=True):
    """A schedule with its times. `next_ms` is null while it is paused, or when it never fires again."""

    schedule: ScheduleView
    words: str
    next_ms: int | None
    upcoming: list[Nominal]


def scheduled(view: ScheduleView, *, count: int, now_ms: int) -> Scheduled:
    """The schedule with its next times. A zone that this master does not know has none."""
    try:
        calendar = shared_calendar(view.spec.cron, timezone=view.spec.timezone)
    except ValueError as why:
        return Scheduled(view, str(why), None, [])
    after_ms = fires_after_ms(view, now_ms=now_ms)
    first_ms = calendar.next_from(after_ms)
    firings = () if first_ms is None else chain([first_ms], calendar.firings(first_ms))
    times = nominals(calendar, list(islice(firings, count)))
    next_ms = times[0].at_ms if times and not view.is_paused else None
    return Scheduled(view, calendar.words(), next_ms, times)


def fires_after_ms(view: ScheduleView, *, now_ms: int) -> int:
    """Since when its next times are counted: a clock far ahead may have fired some before their day."""
    is_ahead = view.last_nominal_ms > now_ms + SCHEDULE_AHEAD_MS
    return now_ms if is_ahead else max(view.last_nominal_ms, now_ms)


def nominals(calendar: Calendar, times: list[int]) -> list[Nominal]:
    """With a note where the clocks change between two of them."""
    offsets = [calendar.offset(at) for at in times] if len(times) > 1 else []
    notes = [""] + [
        f"clocks change: {before} → {now}" if before != now else ""
        for before, now in pairwise(offsets)
    ]
    return [Nominal(at, calendar.local(at), note) for at, note in zip(times, notes, strict=False)]
