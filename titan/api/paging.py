"""Pages of lists: one ends at its query's `limit` or at a size in bytes, whichever comes first."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from titan.api.base import Query
from titan.limits import LIST_PAGE_MAX

_encode: Final = msgspec.msgpack.Encoder().encode


class Part(NamedTuple):
    """The first rows of a list."""

    rows: list[Any]
    encoded: bytes  # the same, as a msgpack array
    is_cut: bool  # whether more rows follow


def first_part(rows: Iterable[Any], *, bytes_max: int) -> Part:
    """As many rows as fit into the size, and at least one."""
    taken: list[Any] = []
    encoded: list[msgspec.Raw] = []
    for row in rows:
        data = _encode(row)
        bytes_max -= len(data)
        if bytes_max < 0 and taken:
            return Part(taken, _encode(encoded), is_cut=True)
        taken.append(row)
        encoded.append(msgspec.Raw(data))
    return Part(taken, _encode(encoded), is_cut=False)


def page_size(query: Any) -> int:
    """How many rows a full page of the query has."""
    return max(1, min(int(query.limit), LIST_PAGE_MAX))


def page_of_names(names: Iterable[str], query: Any) -> list[str]:
    """Return the sorted names that follow the query's `after` and contain its `search`."""
    part = query.search.casefold()
    found = sorted(name for name in names if name > query.after and part in name.casefold())
    return found[: page_size(query)]


def rest_of(query: Query, rows: Sequence[Any]) -> Query:
    """The query for the remainder of a page that was cut after these rows."""
    assert query.cursor is not None
    position = {query.cursor.field: query.cursor.of(rows[-1])}
    return msgspec.structs.replace(query, limit=page_size(query) - len(rows), **position)
