"""Finds arrays of one value that share memory. Each is serialized by itself, so they arrive separated."""

from __future__ import annotations

import contextlib
import itertools
import sys
from collections.abc import Collection, Iterable, Iterator
from types import FunctionType
from typing import Any, Final

from titan.calls.data_classes import fields_of
from titan.calls.libraries import is_installed
from titan.calls.variables import variables_of
from titan.common.loaded_modules import loaded_module
from titan.common.shared_memory import KINDS

_PAIRS_MAX: Final = 1000  # whose bounds overlap, as those of a table's columns do
_WORK_MAX: Final = 10_000  # of NumPy's exact test for one pair
_SINGLE: Final = frozenset((type(None), bool, int, float, str, bytes))


def warning_for(arrays: Collection[Any], parts: Iterable[tuple[str, Any]]) -> str:
    """Empty if none do. `arrays`: those that were serialized. `parts`: what holds them, by name."""
    if len(arrays) < 2 or _pair(("", one) for one in arrays) is None:
        return ""
    pair = _pair(_named(parts))
    if pair is None:  # inside of a library's objects, such as data frames
        return ""
    return (
        f"{pair[0]} and {pair[1]} share memory, but arrive as separate arrays, so a write to one does "
        "not change the other; pass one and slice it there, or pass a copy"
    )


def _named(parts: Iterable[tuple[str, Any]]) -> Iterator[tuple[str, Any]]:
    left, seen = list(parts), set[int]()
    for name, value in left:
        kind = type(value)
        if id(value) in seen:
            continue
        seen.add(id(value))
        if kind.__name__ in KINDS:
            yield name, value
        elif isinstance(value, dict | list | tuple):
            items = value.items() if isinstance(value, dict) else enumerate(value)
            left += ((f"{name}[{key!r}]", one) for key, one in items if type(one) not in _SINGLE)
        elif kind is FunctionType:  # its variables travel with it, unless it can be imported
            is_copied = value.__module__ == "__main__" or "<locals>" in value.__qualname__
            left += variables_of(value).items() if is_copied else ()
        elif (fields := fields_of(kind)) is not None:
            left += ((f"{name}.{key}", getattr(value, key, None)) for key, _ in fields)
        elif not isinstance(value, type | type(sys)):
            own = {} if is_installed(kind.__module__) else getattr(value, "__dict__", {})
            left += ((f"{name}.{key}", one) for key, one in own.items())


def _pair(named: Iterable[tuple[str, Any]]) -> tuple[str, str] | None:
    numpy, spans = loaded_module("numpy"), []
    for number, (name, given) in enumerate({id(one[1]): one for one in named}.values()):
        with contextlib.suppress(AttributeError, TypeError, RuntimeError):  # not in main memory
            array = given.detach().numpy() if hasattr(given, "detach") else given
            start = array.__array_interface__["data"][0]
            steps = [(n - 1) * step for n, step in zip(array.shape, array.strides, strict=True)]
            low = start + sum(one for one in steps if one < 0)
            high = start + sum(one for one in steps if one > 0) + array.itemsize
            spans += [(low, number, high, name, array)] if array.size else []
    spans.sort(key=lambda one: one[:2])
    for one, other in itertools.islice(_overlapping(spans), _PAIRS_MAX):
        is_shared = one[4].flags.writeable or other[4].flags.writeable
        with contextlib.suppress(RuntimeError):  # too hard to tell
            is_shared = is_shared and numpy and numpy.shares_memory(one[4], other[4], _WORK_MAX)
        if is_shared:
            first, second = sorted((one, other), key=lambda span: span[1])
            return first[3], second[3]
    return None


def _overlapping(spans: list[Any]) -> Iterator[tuple[Any, Any]]:
    for at, one in enumerate(spans):
        for later in range(at + 1, len(spans)):
            if spans[later][0] >= one[2]:
                break
            yield one, spans[later]
