"""A script's globals whose copies behave differently, because they depend on the caller's process."""

from __future__ import annotations

import ast
import decimal
import math
import sys
import weakref
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any, Final

_OBJECTS_MAX: Final = 1000  # that are searched in each global
_WEAK: Final = (weakref.WeakSet, weakref.WeakKeyDictionary, weakref.WeakValueDictionary)
_OF_IMAGE_FILE: Final = frozenset(
    (
        "n_frames",
        "is_animated",
        "seek",
        "tell",
        "ImageSequence",
        "save",
        "getexif",
        "tag_v2",
        "text",
    )
)
_LARGE: Final = 2**40  # an address or a hash is larger


def differing_copies(
    scope: Mapping[str, Any], reads: set[str], tree: ast.Module
) -> Iterator[tuple[str, str]]:
    """Of those that a call reads: each name, and what it holds."""
    searched = {
        getattr(right, "id", "")
        for one in ast.walk(tree)
        if isinstance(one, ast.Compare)
        for right in one.comparators
    }
    for name in sorted(reads & scope.keys()):
        found = (_why(it, reads, is_searched=name in searched) for it in _parts(scope[name]))
        if why := next(filter(None, found), ""):
            yield name, why


def _why(value: Any, reads: set[str], *, is_searched: bool) -> str:
    kind = type(value)
    if issubclass(kind, _WEAK) and len(value):
        return "weak references"
    if (kind.__module__, kind.__name__) == (
        "matplotlib",
        "RcParams",
    ) or value is decimal.getcontext():
        return "settings that the library itself does not use there"
    if kind is int and abs(value) > _LARGE and not reads.isdisjoint(("id", "hash")):
        return "what may be an id() or hash() of this process"
    if kind in (dict, set, frozenset) or (is_searched and kind in (list, tuple)):
        numbers = (one for one in islice(value, _OBJECTS_MAX) if type(one) is float)
        return "a NaN, which is found only by its identity" * any(map(math.isnan, numbers))
    if str(kind.__module__).partition(".")[0] == "pint" and hasattr(kind, "_REGISTRY"):
        is_usual = value._REGISTRY is sys.modules["pint"].get_application_registry().get()
        return "" if is_usual else "units of its own registry"
    is_image = str(kind.__module__).startswith("PIL.")
    if is_image and getattr(value, "format", None):
        return "an image without its file's other frames and tags" * bool(reads & _OF_IMAGE_FILE)
    return ""


def _parts(value: object) -> Iterator[Any]:
    found: list[Any] = [value]
    for one in islice(found, _OBJECTS_MAX):
        yield one
        kind, room = type(one), max(0, _OBJECTS_MAX - len(found))
        if kind in (dict, list, tuple, set, frozenset):
            found += islice(one.items() if kind is dict else one, room)
        elif (one if kind is type else kind).__module__ == "__main__" and kind.__dictoffset__:
            found += islice(vars(one).values(), room)
