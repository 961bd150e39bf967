"""A table that tells of each row before a handler gets it: copy-on-write for snapshots.

While a snapshot is written, handlers find these in the place of `State.runs` and `Run.jobs`
(`snapshot/freeze.py`). They are no `dict`, so no way to a row leads around the telling.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, MutableMapping
from typing import Any, TypeVar, cast

K = TypeVar("K")
V = TypeVar("V")


class StandIn(MutableMapping[K, V]):
    """Stands in for a table while handlers work. `read_only` leads around it."""

    rows: dict[K, V]

    def __setitem__(self, key: K, row: V) -> None:
        self.rows[key] = row

    def __delitem__(self, key: K) -> None:
        del self.rows[key]

    def __contains__(self, key: object) -> bool:
        return key in self.rows

    def __iter__(self) -> Iterator[K]:
        return iter(self.rows)

    def __reversed__(self) -> Iterator[K]:
        return reversed(self.rows)

    def __len__(self) -> int:
        return len(self.rows)


class _Watched(StandIn[K, V]):
    def __init__(self, rows: dict[K, V], tell: Callable[[V], None]) -> None:
        self.rows = rows
        self._tell = tell

    def __getitem__(self, key: K) -> V:
        row = self.rows[key]
        self._tell(row)
        return row

    def values(self) -> Any:
        return self._all_told().values()

    def items(self) -> Any:
        return self._all_told().items()

    def _all_told(self) -> dict[K, V]:
        for row in self.rows.values():
            self._tell(row)
        return self.rows


def watched(rows: dict[K, V], *, tell: Callable[[V], None]) -> dict[K, V]:
    """What stands in for `rows`, and changes them."""
    return cast("dict[K, V]", _Watched(rows, tell))


def read_only(rows: dict[K, V]) -> Mapping[K, V]:
    """For a handler that looks through all rows and changes none: none is saved or unpacked for it."""
    table: Mapping[K, V] = rows
    # The first test spares most calls the slow check against an abstract class.
    while type(table) is not dict and isinstance(table, StandIn):
        table = table.rows
    return table
