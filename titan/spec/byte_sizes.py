"""Sizes in bytes as people type and read them: `512MiB`, `2 GB`."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

_PREFIXES: Final = "KMGTP"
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


def format_size(size: int) -> str:
    """Returns `812 B` or `1.5 GiB`."""
    power = min(max(size.bit_length() - 1, 0) // 10, len(_PREFIXES))
    return f"{size / 1024**power:.1f} {_PREFIXES[power - 1]}iB" if power else f"{size} B"
