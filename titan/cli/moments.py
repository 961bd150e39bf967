"""A moment as people type it: so long ago, a clock time, a date."""

from __future__ import annotations

import re
import time
from datetime import datetime
from typing import Final

from titan.errors import UserError

EXAMPLES: Final = "30s, 10m, 1h30m, 2 days, yesterday, 14:30 or 2026-11-25T10:00"
_UNITS_S: Final = {"w": 604_800, "d": 86_400, "h": 3600, "m": 60, "s": 1}
_PART: Final = re.compile(r"(\d+)\s*(w|d|h|m|s)[a-z]*")
_AGO: Final = re.compile(
    r"(?:\d+\s*(?:w|weeks?|d|days?|h|hours?|m|min|minutes?|s|sec|seconds?)\s*)+(?:ago)?"
)
_AGO_S_MAX: Final = 100 * 366 * 86_400  # nothing here is as old


def moment(text: str, *, option: str) -> float | None:
    """Seconds since 1970, None for "". Times without a zone are this machine's. Raises `UserError`."""
    given = text.strip().lower()
    if not given:
        return None
    now = datetime.now()
    midnight = now.replace(hour=0, minute=0, second=0, microsecond=0)
    if _AGO.fullmatch(given):
        ago_s = sum(int(count) * _UNITS_S[unit] for count, unit in _PART.findall(given))
        return time.time() - min(ago_s, _AGO_S_MAX)
    if given in ("now", "today", "yesterday"):
        days = {"now": now, "today": midnight}
        return days[given].timestamp() if given in days else midnight.timestamp() - 86_400
    try:
        if re.fullmatch(r"\d{1,2}:\d\d(:\d\d)?", given):
            return datetime.fromisoformat(f"{midnight:%Y-%m-%d}T{given.zfill(5)}").timestamp()
        return datetime.fromisoformat(text.strip()).timestamp()
    except (ValueError, OverflowError, OSError):
        raise UserError(f"--{option}: invalid time {text!r}", hint=f"e.g. {EXAMPLES}") from None


def moment_ms(text: str, *, option: str = "since") -> int:
    """The same in milliseconds; 0 for ""."""
    found = moment(text, option=option)
    return 0 if found is None else max(1, int(found * 1000))
