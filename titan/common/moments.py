"""Points in time as people give them: a date, a clock time, or how long ago."""

from __future__ import annotations

import re
import time
from datetime import date, datetime, timedelta, tzinfo
from typing import Final, TypeAlias

from titan.errors import UserError
from titan.spec.durations import seconds_in

Moment: TypeAlias = float | str | date | timedelta  # a number is in seconds since 1970

EXAMPLES: Final = "30s, 10m, 1h30m, 2 days, yesterday, 14:30 or 2026-11-25T10:00"
_AGO_S_MAX: Final = 100 * 366 * 86_400  # nothing here is as old
TIMESTAMP_MIN: Final = 100_000_000  # in 1973; a smaller number was meant as a duration


def timestamp_of(given: Moment, name: str, *, zone: tzinfo | None = None) -> float:
    """Convert a moment to Unix seconds, or raise a `UserError` for `name`. A duration means that long ago.

    A time without a zone is in `zone`, by default this machine's.
    """
    try:
        found = _read(given, zone) if isinstance(given, str) else given
        if isinstance(found, timedelta):
            return time.time() - found.total_seconds()
        if not isinstance(found, date):
            return found
        if not isinstance(found, datetime):
            found = datetime(found.year, found.month, found.day)
        return found.replace(tzinfo=found.tzinfo or zone).timestamp()
    except (ValueError, OverflowError, OSError):
        raise UserError(f"{name}: invalid time {given!r}", hint=f"e.g. {EXAMPLES}") from None


def timestamp_ms_of(given: Moment | None, name: str) -> int:
    """Convert a moment to Unix milliseconds, as filters take it. None and "" give 0."""
    check_moments(**{name: given})
    return 0 if given is None or given == "" else max(1, round(timestamp_of(given, name) * 1000))


def check_moments(**given: object) -> None:
    """Raises `UserError` for a number that would be read as a time around 1970, except for 0."""
    for name, one in given.items():
        if isinstance(one, int | float) and one and one < TIMESTAMP_MIN:
            raise UserError(
                f"{name}: invalid time {one!r}",
                hint=f"a number is a Unix time; for that long ago, write '{abs(one):.0f}s'",
            )


def _read(text: str, zone: tzinfo | None) -> datetime | timedelta:
    """Parse a time or a duration, or raise `ValueError`."""
    given = text.strip().lower()
    span = re.sub(r"(?i)\s*ago$", "", text.strip())  # in its own case: 1M may mean a month
    if span[-1:].isalpha() and (span_s := seconds_in(span)) is not None:
        return timedelta(seconds=min(span_s, _AGO_S_MAX))
    midnight = datetime.now(zone).replace(hour=0, minute=0, second=0, microsecond=0)
    if given == "now":
        return timedelta()
    if given in ("today", "yesterday"):
        return midnight - timedelta(days=given == "yesterday")
    if re.fullmatch(r"\d{1,2}:\d\d(:\d\d)?", given):
        return datetime.fromisoformat(f"{midnight:%Y-%m-%d}T{given.zfill(5)}")
    return datetime.fromisoformat(text.strip())
