"""Finds the segments that may have an ID with a given start, in about four bytes for each ID.

Segments with adjacent numbers share a shelf. A row of `starts` has the IDs of a shelf that begin with its
`bucket`: two more characters of each, and then a character for its segment. Everything here blocks.
"""

from __future__ import annotations

import re
import sqlite3
import sys
from collections.abc import Iterable
from typing import Final

SCHEMA: Final = """
CREATE TABLE starts (shelf INT, bucket TEXT, members TEXT, PRIMARY KEY (shelf, bucket)) WITHOUT ROWID;
"""
_SHELF_SEGMENTS: Final = 41  # Their characters are those from 1 on that precede GLOB's `*`.
_TIMED_BUCKET_CHARS: Final = 6  # of an ID that begins with its time: with two more, one second
_RANDOM_BUCKET_CHARS: Final = 2  # of any other: with two more, one in a million
_UNUSUAL: Final = re.compile("[^0-9a-z]")
_SEGMENTS: Final = f"""
SELECT segment FROM (SELECT DISTINCT segment / {_SHELF_SEGMENTS} AS number FROM spans)
CROSS JOIN starts ON shelf = number AND bucket BETWEEN ? AND ? AND members GLOB '*' || ? || '*'
CROSS JOIN spans ON segment BETWEEN shelf * {_SHELF_SEGMENTS} AND (shelf + 1) * {_SHELF_SEGMENTS} - 1
WHERE members GLOB '*' || ? || char(1 + segment % {_SHELF_SEGMENTS}) || '*'
"""


def _key(start: str) -> tuple[str, str]:
    """Return the bucket and the next two characters, as far as the start of an ID has them."""
    stem = _UNUSUAL.sub("z", start.removeprefix("r-"))
    size = _TIMED_BUCKET_CHARS if stem.startswith("0") else _RANDOM_BUCKET_CHARS
    return stem[:size], stem[size : size + 2]


def _members(segment: int, ids: Iterable[str]) -> list[tuple[int, str, str]]:
    shelf, place = divmod(segment, _SHELF_SEGMENTS)
    keys = sorted(set(map(_key, ids)))
    return [(shelf, bucket, rest.ljust(2, "z") + chr(1 + place)) for bucket, rest in keys]


def add(db: sqlite3.Connection, segment: int, ids: Iterable[str]) -> None:
    """Insert the IDs of a new segment."""
    db.executemany(
        "INSERT INTO starts VALUES (?, ?, ?) "
        "ON CONFLICT (shelf, bucket) DO UPDATE SET members = members || excluded.members",
        _members(segment, ids),
    )


def remove(db: sqlite3.Connection, segment: int, ids: Iterable[str]) -> None:
    """Delete the same."""
    db.executemany(
        "UPDATE starts SET members = replace(members, ?3, '') WHERE shelf = ?1 AND bucket = ?2",
        _members(segment, ids),
    )
    db.execute("DELETE FROM starts WHERE shelf = ? AND members = ''", (segment // _SHELF_SEGMENTS,))


def segments_with(start: str) -> tuple[str, tuple[str, ...]]:
    """Return a query for the segments that may have an ID with this start, and its values."""
    bucket, rest = _key(start)
    pattern = rest.ljust(2, "?")
    return _SEGMENTS, (bucket, bucket + chr(sys.maxunicode), pattern, pattern)
