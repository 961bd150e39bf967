"""The value of an option such as `--since`."""

from __future__ import annotations

from titan.cli import output
from titan.common.moments import MONTHS, timestamp_ms_of, timestamp_of


def moment(text: str, *, option: str) -> float | None:
    """Seconds since 1970, None for "". Times without a zone are this machine's. Raises `UserError`."""
    return timestamp_of(_as_released(text, option), f"--{option}") if text.strip() else None


def moment_ms(text: str, *, option: str = "since") -> int:
    """The same in milliseconds; 0 for ""."""
    return timestamp_ms_of(_as_released(text.strip(), option), f"--{option}")


def _as_released(text: str, option: str) -> str:
    if not MONTHS.search(text):
        return text
    output.say(f"warning: --{option} {text} counts minutes; for a month, write 30d", err=True)
    return text.lower()
