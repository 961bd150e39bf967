"""Cache eviction for all stores of a worker: the least recently used entry that is not in use goes first.

Owns the order and the sizes, never the disk: a store adds its entries and deletes those that are evicted.
An entry in use stays, even when it alone exceeds the bounds.
"""

from __future__ import annotations

import contextlib
import math
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Generic, TypeVar

K = TypeVar("K")


@dataclass(slots=True)
class _Entry:
    size_bytes: int = 0
    users: int = 0


class Lru(Generic[K]):
    """The keys of a store, least recently used first. Keys given at the start count no bytes."""

    def __init__(
        self, keys: Iterable[K] = (), *, bytes_max: float = math.inf, count_max: float = math.inf
    ) -> None:
        self._entries = OrderedDict((key, _Entry()) for key in keys)
        self._bytes_max = bytes_max
        self._count_max = count_max
        self.size_bytes = 0

    def __contains__(self, key: K) -> bool:
        return key in self._entries

    def __iter__(self) -> Iterator[K]:
        return iter(self._entries)

    def __reversed__(self) -> Iterator[K]:
        return reversed(self._entries)

    def is_idle(self, key: K) -> bool:
        """Whether an entry is there and nobody uses it."""
        return key in self._entries and not self._entries[key].users

    def users_of(self, key: K) -> int:
        """How many use an entry now."""
        return self._entries[key].users if key in self._entries else 0

    def size_of(self, key: K) -> int:
        """What an entry takes, at least 1; 0 when it is not here."""
        entry = self._entries.get(key)
        return 0 if entry is None else max(entry.size_bytes, 1)

    def add(self, key: K, *, size_bytes: int = 0) -> None:
        """Make it the most recently used entry. A known one gets the new size and keeps its users."""
        entry = self._entries.setdefault(key, _Entry())
        self.size_bytes += size_bytes - entry.size_bytes
        entry.size_bytes = size_bytes
        self._entries.move_to_end(key)

    def drop(self, key: K) -> None:
        """Forget an entry, even one that is in use."""
        if (entry := self._entries.pop(key, None)) is not None:
            self.size_bytes -= entry.size_bytes

    @contextlib.contextmanager
    def in_use(self, key: K) -> Iterator[None]:
        """Protect an entry while the context lasts. Raises `KeyError` when it is not there."""
        entry = self._entries[key]
        self._entries.move_to_end(key)
        entry.users += 1
        try:
            yield
        finally:
            entry.users -= 1

    def evict(
        self,
        *,
        more_bytes: int = 0,
        keeps: Callable[[K], object] | None = None,
        also_while: Callable[[], bool] | None = None,
    ) -> Iterator[K]:
        """Drop and yield idle entries until the bounds hold, with room for `more_bytes`.

        `also_while` is a further bound of the store. The table may change between two entries.
        """
        while (
            self.size_bytes + more_bytes > self._bytes_max
            or len(self._entries) > self._count_max
            or (also_while is not None and also_while())
        ) and (oldest := self.pop_idle(keeps=keeps)) is not None:
            yield oldest

    def pop_idle(self, *, keeps: Callable[[K], object] | None = None) -> K | None:
        """Drop and return the least recently used entry that is neither in use nor one that `keeps`."""
        for key, entry in self._entries.items():
            if not (entry.users or (keeps is not None and keeps(key))):
                self.drop(key)
                return key
        return None
