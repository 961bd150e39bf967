"""When a channel is told: quiet hours, after which it hears of what came meanwhile, and digests, which
gather much in one message.

`release_ms` depends on nothing but the moment and the rules, so each leader gathers the same messages.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from titan.limits import DAY_MS, NAME_CHARS_MAX, NOTICES_MAX
from titan.spec import durations
from titan.spec.messages import msg
from titan.spec.portable import quoted

if TYPE_CHECKING:
    from zoneinfo import ZoneInfo

_TIME: Final = r"([01]?[0-9]|2[0-3]):([0-5][0-9])"
_MOMENT: Final = re.compile(_TIME)
_HOURS: Final = re.compile(rf"{_TIME}\s*-\s*{_TIME}")
_DIGEST_MIN_MS: Final = 60_000


class Pace(NamedTuple):
    """Times of day are minutes since midnight."""

    quiet: tuple[int, int] | None = None  # from, until
    every_ms: int = 0  # a digest each so many ms
    daily: int | None = None  # one a day, at that time


def read_pace(quiet: str, digest: str) -> Pace:
    """`22:00-07:00`, and `15m` or `08:00`; "" is none. Raises `ValueError`."""
    hours = None
    if quiet:
        found = _HOURS.fullmatch(quiet.strip())
        if found is None:
            raise ValueError(
                msg("quiet: invalid time range {}: write 22:00-07:00", quoted(quiet[:50]))
            )
        hours = _minutes(found[1], found[2]), _minutes(found[3], found[4])
        if hours[0] == hours[1]:
            raise ValueError(f"quiet: {quoted(quiet[:50])} has no end")
    if not digest:
        return Pace(hours)
    if at := _MOMENT.fullmatch(digest.strip()):
        return Pace(hours, daily=_minutes(at[1], at[2]))
    seconds = durations.seconds_in(digest)
    if seconds is None or not _DIGEST_MIN_MS <= seconds * 1000 <= DAY_MS:
        why = "write 15m (from 1m to 1d), or 08:00 for once a day"
        raise ValueError(
            msg("digest: {} is neither a duration nor a time of day: {}", quoted(digest[:50]), why)
        )
    return Pace(hours, every_ms=int(seconds * 1000))


def written_pace(quiet: str, digest: str, timezone: str, urgent: Sequence[str]) -> str:
    """The rules for people: `at once`, or `each 15m, not 22:00-07:00 (UTC), but failed at once`."""
    if not quiet and not digest:
        return "at once"
    parts = (
        f"{'at' if ':' in digest else 'each'} {digest}" if digest else "",
        f"not {quiet}" if quiet else "",
    )
    words = f"{', '.join(filter(None, parts))} ({timezone or 'UTC'})"
    return f"{words}, but {', '.join(urgent)} at once" if urgent else words


def why_not_timezone(name: str) -> str:
    """Why this machine knows no such time zone, with the nearest one; "" when it does."""
    from titan.spec.cron import zone_of  # clients that set no channel need no calendar

    try:
        zone_of(name[:NAME_CHARS_MAX])
    except ValueError as error:
        return str(error)
    return ""


@functools.lru_cache(maxsize=NOTICES_MAX)
def release_ms(at_ms: int, *, quiet: str, digest: str, timezone: str) -> int:
    """When a channel hears of what happened at that moment: then, or later together with all that is
    released at the same time. Raises `ValueError`."""
    from titan.spec.cron import zone_of

    pace, zone = read_pace(quiet, digest), zone_of(timezone or "UTC")
    moment_ms = at_ms
    if pace.every_ms:
        moment_ms = (at_ms // pace.every_ms + 1) * pace.every_ms
    elif pace.daily is not None:
        moment_ms = _next(pace.daily, at_ms, zone)
    if pace.quiet is None:
        return moment_ms
    begin, end = pace.quiet
    local = datetime.fromtimestamp(moment_ms / 1000, UTC).astimezone(zone)
    now = _minutes(local.hour, local.minute)
    is_quiet = begin <= now < end if begin < end else now >= begin or now < end
    return _next(end, moment_ms, zone) if is_quiet else moment_ms


def _minutes(hour: str | int, minute: str | int) -> int:
    return int(hour) * 60 + int(minute)


def _next(minutes: int, after_ms: int, zone: ZoneInfo) -> int:
    """The next moment at which clocks there show this time of day."""
    after = datetime.fromtimestamp(after_ms / 1000, UTC).astimezone(zone)
    moment = after.replace(hour=minutes // 60, minute=minutes % 60, second=0, microsecond=0, fold=0)
    while (found_ms := int(moment.timestamp() * 1000)) <= after_ms:
        moment += timedelta(days=1)
    return found_ms
