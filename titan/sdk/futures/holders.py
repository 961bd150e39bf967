"""Puts results in place of the futures in a value that stays in this process.

As for `submit`, pickle decides which futures a value holds and rebuilds what holds them. Everything else
bypasses the pickle, so it keeps its identity and need not be picklable.
"""

from __future__ import annotations

import collections
import contextlib
import copyreg
import functools
import gc
import io
import operator
import pickle
import sys
import types
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from typing import Any, Final, cast

from titan.common.lazy_annotations import cloud_pickler
from titan.sdk.futures.future import TaskFuture, live_futures

# What these refer to is not their content.
_CLOSED: Final = (
    *(type(None), int, float, complex, str, bytes, bytearray, memoryview, type, Future),
    *(types.ModuleType, types.FunctionType, types.MethodType, types.BuiltinFunctionType),
    *(types.GeneratorType, types.CoroutineType, types.AsyncGeneratorType, types.CodeType),
    *(types.FrameType, types.TracebackType),
)
_MACHINERY: Final = ("titan", "asyncio", "_asyncio", "concurrent", "logging", "threading", "queue")
_COLLECTIONS: Final[tuple[Any, ...]] = (list, collections.deque, set)


@functools.lru_cache(maxsize=1024)
def _is_open(kind: Any) -> bool:
    return not issubclass(kind, _CLOSED) and str(kind.__module__).split(".")[0] not in _MACHINERY


def _is_iterator(value: Any) -> bool:
    return type(value).__module__ in ("builtins", "itertools") and isinstance(value, Iterator)


def _parts(objects: list[Any]) -> list[Any]:
    """Runs no code of the user's. The garbage collector does not see into arrays."""
    parts = gc.get_referents(*objects)
    array: Any = getattr(sys.modules.get("numpy"), "ndarray", None)
    for one in objects if array else ():
        if type(one) is array and one.dtype.kind == "O":
            parts += one.ravel().tolist()
    return parts


def _search(value: Any) -> tuple[dict[int, Any], list[Any]]:
    """The objects within the value by `id`, and the futures among their parts."""
    seen: dict[int, Any] = {}
    futures, level = [], [value]
    while level:
        kinds = set(map(type, level))
        if later := {one for one in kinds if issubclass(one, TaskFuture)}:
            futures += [one for one in level if type(one) in later]
        if not (kinds := set(filter(_is_open, kinds))):
            break
        new = {id(one): one for one in level if type(one) in kinds and id(one) not in seen}
        seen |= new
        level = _parts(list(new.values()))
    return seen, futures


def has_futures(value: Any) -> bool:
    """Whether a future can be reached from the value."""
    return bool(live_futures and _search(value)[1])


def _leading_to(futures: list[Any], objects: dict[int, Any]) -> set[int]:
    owners = collections.defaultdict(list)
    for key, one in objects.items():
        for part in _parts([one]):
            owners[id(part)].append(key)
    found, left = set[int](), list(map(id, futures))
    while left:
        found.update(new := owners.pop(left.pop(), ()))
        left += new
    return found


class Resolved:
    """`value` is the given one, with a copy of each object that holds a future. `read` gives a result."""

    def __init__(self, value: Any, read: Callable[[TaskFuture[Any]], Any]) -> None:
        self.value = value
        self._results: dict[int, Any] = {}  # by the `id` of the future
        self._copies: list[tuple[Any, Any, dict[Any, Any], list[Any]]] = []
        objects, futures = _search(value) if live_futures else ({}, [])
        if futures:
            self._copy(objects, _leading_to(futures, objects), read)

    def _copy(self, objects: dict[int, Any], holders: set[int], read: Callable[[Any], Any]) -> None:
        kept: list[Any] = []
        iterators: list[Any] = []

        class Pickler(cloud_pickler()):  # type: ignore[misc]
            def persistent_id(self, one: Any) -> int | None:
                if id(one) in holders and _is_iterator(one):  # a copy would not advance it
                    one = (Resolved(item, read).value for item in one)
                    iterators.append(one)
                elif id(one) in holders or (
                    id(one) not in objects and _is_open(cast("Any", type(one)))
                ):
                    return None
                kept.append(one)
                return len(kept) - 1

        class Unpickler(pickle.Unpickler):
            def persistent_load(self, place: Any) -> Any:
                return kept[place]

        (pickler := Pickler(data := io.BytesIO(), protocol=4)).dump(self.value)
        for place, one in enumerate(kept):
            if issubclass(type(one), TaskFuture):
                if id(one) not in self._results:
                    self._results[id(one)] = read(one)
                kept[place] = self._results[id(one)]
        if self._results or iterators:
            self.value = (unpickler := Unpickler(io.BytesIO(data.getvalue()))).load()
            made = unpickler.memo.copy()
            pairs = [
                (one, made[n]) for key, (n, one) in pickler.memo.copy().items() if key in holders
            ]
            self._copies = [(one, copy, _entries(copy), _items(copy)) for one, copy in pairs]

    @property
    def has_copies(self) -> bool:
        """Whether `write_back` may have anything to do."""
        return bool(self._copies)

    def write_back(self) -> None:
        """Makes the changes in the originals that were made in their copies."""
        originals = {id(copy): one for one, copy, _, _ in self._copies}
        for one, copy, entries, items in self._copies:
            now = _entries(copy)
            for place in entries.keys() - now.keys():
                (object.__delattr__ if place[0] else operator.delitem)(one, place[1])
            for place, part in now.items():
                if place not in entries or entries[place] is not part:
                    put = object.__setattr__ if place[0] else operator.setitem
                    put(one, place[1], originals.get(id(part), part))
            after = _items(copy)
            if len(after) != len(items) or any(map(operator.is_not, after, items)):
                self._refill(one, [originals.get(id(part), part) for part in after])
        self._copies = [
            (one, copy, _entries(copy), _items(copy)) for one, copy, _, _ in self._copies
        ]

    def _refill(self, collection: Any, items: list[Any]) -> None:
        """A result that is still among the items gives way to its future."""
        futures = collections.defaultdict(list)
        for one in reversed(list(collection)):
            if id(one) in self._results:
                futures[id(self._results[id(one)])].append(one)
        items = [futures[id(one)].pop() if futures.get(id(one)) else one for one in items]
        collection.clear()
        (collection.update if isinstance(collection, set) else collection.extend)(items)


def _entries(value: Any) -> dict[tuple[bool, Any], Any]:
    """Its attributes and keyed items, by whether each is an attribute, and its name or key."""
    found = {(True, name): one for name, one in getattr(value, "__dict__", {}).items()}
    slots: Iterable[str] = vars(copyreg)["_slotnames"](type(value))
    for name in slots:
        with contextlib.suppress(AttributeError):
            found[True, name] = object.__getattribute__(value, name)
    if isinstance(value, dict):
        found |= {(False, key): one for key, one in value.items()}
    return found


def _items(value: Any) -> list[Any]:
    return list(value) if isinstance(value, _COLLECTIONS) else []
