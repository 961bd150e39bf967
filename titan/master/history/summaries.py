"""What the index knows about whole segments, so that a query costs by segments and not by runs.

The runs of a segment have consecutive rows. `spans` has their bounds, and `sets` a bit for each row that
has a value. A set of a tag also has its rows as ranges, which SQL can read. Everything here blocks.

Long results come as one JSON row: SQLite releases the interpreter's lock for each row, and getting it
back from a busy event loop takes milliseconds.
"""

from __future__ import annotations

import json
import sqlite3
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

# Kinds of values: a label, a parameter by the type of its value, a mark, and a column of `runs`.
LABEL, TEXT, OTHER, MARK, COLUMN = range(5)
ANY: Final = 0  # the value of the set of all rows that have a key; those of tags are texts
SCHEMA: Final = f"""
CREATE TABLE spans (
    segment INTEGER PRIMARY KEY, namespace TEXT, first INT, last INT, oldest_ms INT, newest_ms INT,
    begin_ms INT, end_ms INT
);
CREATE TABLE sets (
    key TEXT, value, kind INT, segment INT, first INT, bits BLOB, ranges TEXT,
    PRIMARY KEY (key, value, kind, segment)
) WITHOUT ROWID;
CREATE TABLE set_keys (segment INTEGER PRIMARY KEY, keys BLOB);
CREATE INDEX by_value ON sets (value) WHERE kind = {TEXT};
CREATE VIEW tags AS
    SELECT sets.key, sets.value, kind, segment, first + one.key AS low, first + one.value AS high
    FROM sets CROSS JOIN json_each(ranges) AS one;
"""
# A run without a record of its usage may have had some at any time.
_SPAN: Final = f"""
INSERT INTO spans SELECT segment, namespace, min(first), max(first + size - 1), min(oldest_ms),
    max(newest_ms),
    min(CASE WHEN last_ms IS NULL THEN 0 WHEN last_ms THEN min(oldest_ms, first_ms) ELSE oldest_ms END),
    max(max(newest_ms, coalesce(last_ms, {2**63 - 1})))
FROM forms WHERE segment = ?
"""

Tag = tuple[str, int, str | int]  # a key, a kind and a value
Term = tuple[str, tuple[Any, ...]]  # a condition on the table `sets`, and its values


class Part(NamedTuple):
    """Some runs of a segment, whose runs were submitted from `oldest_ms` to `newest_ms`."""

    newest_ms: int
    oldest_ms: int
    first: int
    bits: int  # the lowest is the row `first`


def add(db: sqlite3.Connection, segment: int, tagged: Mapping[Tag, Iterable[int]]) -> None:
    """Insert a segment whose forms are there. `tagged` has the rows of each tag."""
    db.execute(_SPAN, (segment,))
    sets = {tag: set(rows) for tag, rows in tagged.items()}
    for (key, kind, _), rows in tagged.items():
        if kind < MARK:
            sets.setdefault((key, kind, ANY), set()).update(rows)
    db.executemany(
        "INSERT INTO sets (key, kind, value, segment, first, bits, ranges) VALUES (?, ?, ?, ?, ?, ?, ?)",
        [(*tag, segment, *_set(rows, kind=tag[1])) for tag, rows in sets.items()],
    )
    # An index of the sets by segment would be as large as they are.
    keys = zlib.compress(json.dumps(list(sets)).encode())
    db.execute("INSERT INTO set_keys VALUES (?, ?)", (segment, keys))


def _set(rows: set[int], *, kind: int) -> tuple[int, bytes, str | None]:
    first = min(rows)
    lows = sorted(n - first for n in rows if n - 1 not in rows)
    highs = sorted(n - first for n in rows if n + 1 not in rows)
    ranges = list(zip(lows, highs, strict=True))
    bits = sum((2 << high) - (1 << low) for low, high in ranges)
    text = None if kind == COLUMN else ",".join(f'"{low}":{high}' for low, high in ranges)
    return first, bits.to_bytes(bits.bit_length() // 8 + 1), text and f"{{{text}}}"


def remove(db: sqlite3.Connection, segment: int) -> None:
    """Delete what `add` has inserted."""
    for (keys,) in db.execute("SELECT keys FROM set_keys WHERE segment = ?", (segment,)).fetchall():
        db.executemany(
            f"DELETE FROM sets WHERE key = ? AND kind = ? AND value = ? AND segment = {segment}",
            json.loads(zlib.decompress(keys)),
        )
    for table in ("set_keys", "spans"):
        db.execute(f"DELETE FROM {table} WHERE segment = ?", (segment,))


def at_once(db: sqlite3.Connection, columns: str, source: str, values: Sequence[Any] = ()) -> Any:
    """The rows of a query whose columns are numbers or plain texts."""
    sql = f"SELECT json_group_array(json_array({columns})) FROM {source}"
    return json.loads(db.execute(sql, values).fetchone()[0])


def parts(
    db: sqlite3.Connection, namespace: str, terms: Iterable[Term], *, period: range, hidden: str
) -> list[Part]:
    """The runs that meet all terms, in the segments that reach into the period; newest first."""
    source = (
        "spans WHERE namespace = ? AND newest_ms >= ? AND oldest_ms < ? "
        f"AND segment NOT IN ({hidden})"
    )
    columns = "segment, newest_ms, oldest_ms, first, last"
    spans = at_once(db, columns, source, (namespace, period.start, period.stop))
    firsts = {segment: first for segment, _, _, first, _ in spans}
    left = {segment: (2 << last - first) - 1 for segment, _, _, first, last in spans}
    for sql, values in terms:
        met = dict.fromkeys(left, 0)
        for segment, first, bits in at_once(
            db, "segment, first, hex(bits)", f"sets WHERE {sql}", values
        ):
            if segment in met:
                met[segment] |= int(bits, 16) << first - firsts[segment]
        left = {segment: both for segment, bits in met.items() if (both := bits & left[segment])}
    found = (Part(new, old, first, left[one]) for one, new, old, first, _ in spans if one in left)
    return sorted(found, reverse=True)


def rows_of(some: Iterable[Part]) -> Iterator[int]:
    """Their rows in `runs`."""
    for part in some:
        digits = f"{part.bits:b}"[::-1]
        at = digits.find("1")
        while at >= 0:
            yield part.first + at
            at = digits.find("1", at + 1)
