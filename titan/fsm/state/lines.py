"""A sorted sequence that costs one pointer for each row, and from which any row is quickly removed."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Any, Final, Generic, TypeVar

T = TypeVar("T")
_CHUNK_ROWS: Final = 1024


class Line(Generic[T]):
    """Keeps rows in chunks, in the order of their keys. No two rows may have the same key."""

    __slots__ = ("_chunks", "_key", "_length")

    def __init__(self, key: Callable[[T], Any], rows: Iterable[T] = ()) -> None:
        ordered = sorted(rows, key=key)
        self._key, self._length = key, len(ordered)
        self._chunks = [
            ordered[at : at + _CHUNK_ROWS] for at in range(0, len(ordered), _CHUNK_ROWS)
        ]

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[T]:
        return chain.from_iterable(self._chunks)

    def first(self) -> T:
        """Return the row with the smallest key. There must be one."""
        return self._chunks[0][0]

    def add(self, row: T) -> None:
        """Insert a row."""
        self._length += 1
        if not self._chunks:
            self._chunks.append([row])
            return
        key, at = self._key(row), len(self._chunks) - 1
        if self._last_key(self._chunks[at]) < key:
            self._chunks[at].append(row)
        else:
            at = bisect_left(self._chunks, key, key=self._last_key)
            insort(self._chunks[at], row, key=self._key)
        if len(chunk := self._chunks[at]) >= 2 * _CHUNK_ROWS:
            self._chunks[at : at + 1] = chunk[:_CHUNK_ROWS], chunk[_CHUNK_ROWS:]

    def remove(self, row: T) -> None:
        """Remove a row that is in the line."""
        at = place = 0
        if self._chunks[0][0] is not row:
            key = self._key(row)
            at = bisect_left(self._chunks, key, key=self._last_key)
            place = bisect_left(self._chunks[at], key, key=self._key)
        removed = self._chunks[at].pop(place)
        assert removed is row
        self._length -= 1
        if not self._chunks[at]:
            del self._chunks[at]

    def clear(self) -> None:
        """Remove all rows."""
        self._chunks, self._length = [], 0

    def count_up_to(self, key: Any) -> int:
        """Return the number of rows whose key is at most this one."""
        at, place = self._position_after(key)
        return sum(map(len, islice(self._chunks, at))) + place

    def after(self, key: Any, *, count: int) -> list[T]:
        """Return the first rows whose key is greater than this one."""
        at, place = self._position_after(key)
        found = self._chunks[at][place : place + count] if at < len(self._chunks) else []
        while len(found) < count and (at := at + 1) < len(self._chunks):
            found += self._chunks[at][: count - len(found)]
        return found

    def between(self, start: int, stop: int) -> list[T]:
        """Return the rows at these positions, as a slice of a list does."""
        found: list[T] = []
        for chunk in self._chunks:
            if stop <= 0:
                break
            found += chunk[max(0, start) : stop]
            start, stop = start - len(chunk), stop - len(chunk)
        return found

    def _position_after(self, key: Any) -> tuple[int, int]:
        at = bisect_right(self._chunks, key, key=self._last_key)
        is_inside = at < len(self._chunks)
        return at, bisect_right(self._chunks[at], key, key=self._key) if is_inside else 0

    def _last_key(self, chunk: list[T]) -> Any:
        return self._key(chunk[-1])
