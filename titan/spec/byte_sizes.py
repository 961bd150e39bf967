"""Sizes in bytes as people type and read them: `512MiB`, `2 GB`."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

_PREFIXES: Final = "KMGTP"
_MIB: Final = 1024 * 1024
_SIZE: Final = re.compile(r"(\d{1,20}(?:\.\d{1,9})?) ?(?:([KMGTP])(I?))?B?", re.ASCII)


def parse_size(text: str) -> int:
    """Returns the bytes in `100`, `1.5GB` (powers of 1000) or `512MiB` (of 1024). Raises `ValueError`."""
    found = _SIZE.fullmatch(text.strip().upper())
    if found is None:
        raise ValueError(
            f"invalid size '{text[:50]}': expected a number and a unit, such as 512MiB"
        )
    power = _PREFIXES.index(found[2]) + 1 if found[2] else 0
    return int(Decimal(found[1]) * (1024 if found[3] else 1000) ** power)


def parse_mib(given: object, *, is_memory: bool = True) -> int:
    """Returns the whole MiB in a size that has a unit. Raises `ValueError`.

    Memory is counted in powers of 1024 however the unit is written, as in Docker and Slurm.
    """
    text = given.strip() if isinstance(given, str) else ""
    found = (
        _SIZE.fullmatch(text.upper()) if text.isascii() else None
    )  # the state machine calls this
    size = 0
    if found and found[2]:
        size = parse_size(f"{found[1]}{found[2]}iB" if is_memory else found[0])
    if size < _MIB:
        raise ValueError(f"must be a size such as 4GiB, at least 1MiB, not {ascii(given)[:50]}")
    return round(size / _MIB)


def written_mib(count: int) -> str:
    """Returns `512MiB` or `4GiB`, without rounding."""
    return f"{count}MiB" if count % 1024 else f"{count // 1024}GiB"


def format_mib(count: int) -> str:
    """Returns `512MiB`, `16GiB` or `15.55GiB`. Rounds down, so that too little never looks enough."""
    whole, rest = divmod(count, 1024)
    return (
        f"{whole}.{rest * 100 // 1024:02}".rstrip("0").rstrip(".") + "GiB"
        if whole
        else f"{rest}MiB"
    )


def format_size(size: int) -> str:
    """Returns `812 B` or `1.5 GiB`."""
    power = min(max(size.bit_length() - 1, 0) // 10, len(_PREFIXES))
    return f"{size / 1024**power:.1f} {_PREFIXES[power - 1]}iB" if power else f"{size} B"
