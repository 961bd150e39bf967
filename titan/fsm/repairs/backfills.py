"""What cancelling a selection does to the backfills that would go on starting runs for it.

Part of the preview: it needs calendars, so apply never calls it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from msgspec.structs import replace

from titan.api.repairs import BackfillStop, Repair
from titan.fsm.dates import needs
from titan.fsm.dates.calendars import backfill_times
from titan.fsm.state.model import State
from titan.fsm.state.records import Backfill, Schedule
from titan.fsm.state.triggers import Ledger
from titan.limits import BACKFILL_TIMES_MAX
from titan.spec.cron import Calendar
from titan.spec.dates import midnight_ms, ranges_of
from titan.spec.namespaces import plain
from titan.spec.timetable import date_at


def stops(state: State, repair: Repair) -> Iterator[BackfillStop]:
    """None unless the filters select runs that do not exist yet: by pipeline, dates and `since`."""
    rest = replace(repair, pipeline="", dates="", since_ms=0)
    if any(getattr(rest, name) for name in Repair.__struct_fields__ if name != "action"):
        return
    for schedule in state.schedules.values() if repair.action == "cancel" else ():
        asked = schedule.backfill
        is_selected = repair.pipeline in ("", schedule.pipeline)
        if asked and is_selected and (found := _stop(schedule, asked, repair.dates)):
            yield found
    for pipeline in state.ledgers if repair.action == "cancel" else ():
        is_selected = repair.pipeline in ("", plain(pipeline))
        if is_selected and needs.starting_trigger(state, pipeline):
            yield from _stop_dependent(plain(pipeline), state.ledgers[pipeline], repair.dates)


def _stop_dependent(name: str, ledger: Ledger, dates: str) -> Iterator[BackfillStop]:
    """For a pipeline that its `upstream` trigger starts."""
    ranges = ranges_of(dates) if dates else []
    left = {day for day in ledger.dates if ranges and not any(a <= day <= b for a, b in ranges)}
    asked = {day for day, one in ledger.dates.items() if needs.is_asked(one) and not one.active}
    if stopped := asked - left:
        first, last = min(stopped), max(stopped)
        yield BackfillStop(
            schedule=name,
            first=first,
            last=last,
            done_ms=midnight_ms(first) - 1,
            until_ms=midnight_ms(last) + 1,
            kept_ms=tuple(midnight_ms(day) for day in sorted(left) if first < day < last),
        )


def _stop(schedule: Schedule, asked: Backfill, dates: str) -> BackfillStop | None:
    try:
        calendar = Calendar(schedule.spec.cron, timezone=schedule.spec.timezone)
    except ValueError:  # this master cannot fire it either
        return None
    first_ms = next(backfill_times(asked, calendar), None)
    if first_ms is None:
        return None
    last_ms = asked.times_ms[-1] if asked.times_ms else calendar.last_before(asked.until_ms)
    first, last = date_at(calendar, first_ms), date_at(calendar, last_ms or first_ms)
    whole = BackfillStop(
        schedule=schedule.name,
        first=first,
        last=last,
        done_ms=asked.done_ms,
        until_ms=asked.until_ms,
    )
    ranges = ranges_of(dates) if dates else [(first, last)]
    if any(low <= first and last <= high for low, high in ranges):
        return whole
    if not any(low <= last and first <= high for low, high in ranges):
        return None
    times = islice(backfill_times(asked, calendar), BACKFILL_TIMES_MAX + 1)
    days = {at_ms: date_at(calendar, at_ms) for at_ms in times}
    if len(days) > BACKFILL_TIMES_MAX:
        why = f"it has more than {BACKFILL_TIMES_MAX:,} times left; cancel all of its dates"
        return replace(whole, refused="too_large", why=why)
    stopped = {day for day in days.values() if any(low <= day <= high for low, high in ranges)}
    kept_ms = tuple(at_ms for at_ms, day in days.items() if day not in stopped)
    return (
        replace(whole, first=min(stopped), last=max(stopped), kept_ms=kept_ms) if stopped else None
    )
