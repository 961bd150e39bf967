"""Lets a `View` take over the large, unchanged parts of the one before it.

A *stretch* is a sequence of objects that a view visits in a row, such as the records of an index. If they
all refer to the same objects as before, which C code can check, their nodes are the same too. A view has
the same paths and nodes with and without this.
"""

from __future__ import annotations

import contextlib
import gc
import operator
import threading
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, groupby
from typing import Any, Final

from titan.limits import OUTSIDE_OBJECTS_MAX

Entry = tuple[tuple[Any, ...], Any]  # a path and its object
_CONTAINERS: Final = (list, dict, tuple, set)
_SHALLOW: Final = frozenset(("list", "dict", "set", "attributes", "parts"))  # kinds of nodes
_LENGTH_MIN: Final = 32


class Stretch:
    """Its entries, and what the last visit has found."""

    def __init__(self, entries: list[Entry]) -> None:
        self.entries = entries
        self.is_reusable = False

    def begin(self) -> None:
        """Start a visit. The references are read first, so a concurrent change shows next time."""
        self.is_reusable = False
        self.objects: dict[Any, Any] = {}
        self.paths: dict[int, Any] = {}
        self.nodes: dict[tuple[int, str], Any] = {}
        values = [value for _, value in self.entries]
        self._owners = values + [vars(value) for value in values if hasattr(value, "__dict__")]
        self._sized = [owner for owner in self._owners if type(owner) in _CONTAINERS]
        self._dicts = [owner for owner in self._sized if type(owner) is dict]
        self._references, self._sizes = self._read()

    def end(self, children: Iterable[Entry], *, counted: int, others: Mapping[int, Any]) -> None:
        """Finish a visit. See `Reuse` for `counted` and `others`."""
        self.children, self.counted = _grouped(children), counted
        self._shared = self.paths.keys() & others.keys()
        self._seen_before = {id(value) for _, value in self.entries} - self.paths.keys()
        self.is_reusable = all(kind in _SHALLOW for _, kind in self.nodes)

    def is_unchanged(self, seen: Mapping[int, Any], *, reuse: Reuse) -> bool:
        """Tell whether a visit would find the same again, after the objects in `seen`."""
        if not (
            self.is_reusable
            and reuse.counted + self.counted <= OUTSIDE_OBJECTS_MAX
            and self.paths.keys().isdisjoint(seen.keys())
            and self._seen_before <= seen.keys()
            and self._shared == self.paths.keys() & reuse.others.keys()
        ):
            return False
        references, sizes = self._read()
        return sizes == self._sizes and all(map(operator.is_, references, self._references))

    def _read(self) -> tuple[list[object], list[int]]:
        references = gc.get_referents(*self._owners)
        references += chain.from_iterable(self._dicts)  # the collector leaves out string keys
        return references, [len(references), *map(len, self._sized)]


class Reuse:
    """What the successive views of one root share."""

    def __init__(self) -> None:
        self.counted = 0  # the objects that count toward the limit of a view of code
        self.others: Mapping[int, Any] = {}  # the objects that this view treats differently
        self._lock = threading.RLock()
        self._earlier: dict[Any, Stretch] = {}
        self._current: dict[Any, Stretch] = {}

    @contextlib.contextmanager
    def next_view(self) -> Iterator[None]:
        """Let one thread make a view, and forget the containers that the last one has not met."""
        with self._lock:
            self._earlier, self._current, self.counted = self._current, {}, 0
            yield

    def stretch_at(self, path: Any, value: Any) -> Stretch | None:
        """Return the stretch that holds just this object, if it is a large container."""
        if type(value) not in _CONTAINERS or len(value) < _LENGTH_MIN:
            return None
        key = path, id(value)
        found = self._current[key] = self._earlier.get(key) or Stretch([(path, value)])
        return found


def _grouped(entries: Iterable[Entry]) -> list[Entry | Stretch]:
    first: dict[int, Entry] = {}
    for entry in entries:
        first.setdefault(id(entry[1]), entry)
    found: list[Entry | Stretch] = []
    for is_plain, group in groupby(first.values(), _is_plain):
        members = list(group)
        found += [Stretch(members)] if is_plain and len(members) >= _LENGTH_MIN else members
    return found


def _is_plain(entry: Entry) -> bool:
    kind: Any = type(entry[1])
    return kind in _CONTAINERS or kind.__new__ is object.__new__
