"""The date that a run is for, and its interval. Apply reads these, so no time zone is looked up here.

A date is ISO text such as `2026-12-01`, which sorts as the days do. `timetable.py` computes the dates and
intervals of a schedule.
"""

from __future__ import annotations

__lazy_modules__ = ["titan.spec.portable"]

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, date, datetime
from typing import Any, ClassVar, Final

import msgspec

from titan.spec.portable import quoted
from titan.spec.versions import Since12

Day = date | str  # as Python programs give one
Parameter = str | int | float | bool | date | None
VARIABLES: Final = {  # key of `run` in expressions → variable of the job
    "date": "TITAN_RUN_DATE",
    "interval_start": "TITAN_RUN_INTERVAL_START",
    "interval_end": "TITAN_RUN_INTERVAL_END",
}
MERGED_VARIABLE: Final = "TITAN_RUN_DATES"  # only with `merge_dates`
_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_TIME: Final = re.compile(
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}T(?:[01][0-9]|2[0-3]):[0-9]{2}:[0-9]{2}"
    r"(?:Z|[+-][0-9]{2}:[0-9]{2}(?::[0-9]{2})?)"
)


class Interval(msgspec.Struct, frozen=True):
    """From the previous scheduled time to the run's own, as `2026-12-01T00:30:00+01:00` in the
    schedule's time zone."""

    since: ClassVar[int] = 8
    start: str
    end: str


class Period(msgspec.Struct, frozen=True):
    """The part of an upstream pipeline that a run reads. Without a schedule, it has only dates."""

    since: ClassVar[int] = 10
    pipeline: str
    first_date: str
    last_date: str
    after_ms: int = 0
    until_ms: int = 0
    window_ms: tuple[int, int] | None = None  # the reader's interval, moved by the offset
    table: Since12[str] = ""  # as the trigger writes it, in place of `pipeline`

    def includes(self, day: str, span_ms: tuple[int, int] | None) -> bool:
        """Tell whether a run for this date and span of time writes some of the period."""
        if span_ms is None or not self.until_ms:
            return self.first_date <= day <= self.last_date
        return span_ms[0] < self.until_ms and self.after_ms < span_ms[1]


def day_of(text: object) -> date:
    """The day that `2026-12-01` names. Raises `ValueError` for anything else."""
    if isinstance(text, str) and _DATE.fullmatch(text):
        with suppress(ValueError):
            return date.fromisoformat(text)
    raise ValueError(f"must be a date such as 2026-12-01, not {quoted(str(text)[:60])}")


def time_of(text: object) -> datetime:
    """The moment that `2026-12-01T00:30:00+01:00` names. Raises `ValueError` for anything else."""
    if isinstance(text, str) and _TIME.fullmatch(text):
        with suppress(ValueError):
            return datetime.fromisoformat(text)
    raise ValueError(f"must be a time such as 2026-12-01T00:30:00Z, not {quoted(str(text)[:60])}")


def problem_of(day: str, interval: Interval | None) -> str:
    """Why no run can be for this date and interval; "" if one can."""
    try:
        if day or interval is not None:
            day_of(day)
        if interval is not None and time_of(interval.start) >= time_of(interval.end):
            return "its interval must begin before it ends"
    except ValueError as error:
        return str(error)
    return ""


def as_text(value: Any) -> Any:
    """The ISO text of a `datetime.date`. Anything else stays, also a `datetime`: its day needs a zone."""
    return (
        value.isoformat() if isinstance(value, date) and not isinstance(value, datetime) else value
    )


def as_texts(parameters: Mapping[str, Parameter] | None) -> dict[str, Any]:
    """Parameters with their dates as text."""
    return {name: as_text(value) for name, value in (parameters or {}).items()}


def ms_of(time: str) -> int:
    """An end of an interval in milliseconds since 1970."""
    return round(time_of(time).timestamp()) * 1000


def scheduled_ms(day: str, interval: Interval | None) -> int:
    """The scheduled time of a run that is started by hand for a date."""
    if interval is not None:
        return ms_of(interval.end)
    return round(datetime.combine(day_of(day), datetime.min.time(), UTC).timestamp()) * 1000


def midnight_ms(date: str) -> int:
    """When the date begins in UTC."""
    return (day_of(date) - day_of("1970-01-01")).days * 86_400_000


def date_at_midnight(at_ms: int) -> str:
    """The date whose `scheduled_ms` this is without an interval; "" for any other time."""
    days, rest_ms = divmod(at_ms, 86_400_000)
    ordinal = date(1970, 1, 1).toordinal() + days
    is_valid = not rest_ms and 1 <= ordinal <= date.max.toordinal()
    return date.fromordinal(ordinal).isoformat() if is_valid else ""


def by_key(day: str, interval: Interval | None) -> dict[str, str]:
    """The values that a run has, by the keys of `VARIABLES`."""
    if interval is None:
        return {"date": day} if day else {}
    return {"date": day, "interval_start": interval.start, "interval_end": interval.end}


def ranges_of(text: str) -> list[tuple[str, str]]:
    """The first and last date of each part of `2026-12-01..2026-12-03,2026-12-07`. Raises `ValueError`."""
    found = []
    for part in text.split(","):
        first, dots, last = (one.strip() for one in part.partition(".."))
        if day_of(first) > day_of(last := last if dots else first):
            raise ValueError(f"{first}..{last} ends before it begins")
        found.append((first, last))
    return found
