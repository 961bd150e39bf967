"""The globals of a script that lead to the objects which an initializer gets.

In a process pool they are the same objects, whatever a call names them. So they travel with it.
"""

from __future__ import annotations

import contextlib
import enum
import gc
import re
import sys
from collections import deque
from collections.abc import Collection
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final

from titan.common.lazy_annotations import cloud_pickler

_UNCHANGING: Final = (
    *(str, bytes, int, float, tuple, frozenset, type(None), enum.Enum),
    *(FunctionType, ModuleType),
)
_OF_IPYTHON: Final = re.compile(r"In|Out|_[iod]h|_i*\d*")
_OBJECTS_MAX: Final = 100_000  # that are searched below one global


def names_sharing(sent: object) -> list[str]:
    """Those that hold a part of `sent` which can change, and can be pickled."""
    scope = {name: one for name, one in vars(sys.modules["__main__"]).items() if name[:2] != "__"}
    named = set(map(id, scope.values()))
    parts = {
        key: one
        for key, one in (_pickled(sent) or {}).items()
        if _can_change(one)
        and (key in named or type(one) in (list, dict, set) or type(one).__module__ == "__main__")
    }
    if "get_ipython" in scope:  # its history holds every result
        scope = {name: one for name, one in scope.items() if not _OF_IPYTHON.fullmatch(name)}
    found = (name for name, one in scope.items() if parts and _reaches(one, parts.keys()))
    return [name for name in found if name.isidentifier() and _pickled(scope[name]) is not None]


def _can_change(value: Any) -> bool:
    if isinstance(value, type):
        return value.__module__ == "__main__"
    return not isinstance(value, _UNCHANGING) and not _is_titans(value)


def _is_titans(value: Any) -> bool:
    return str(type(value).__module__).startswith("titan.")


def _pickled(value: object) -> dict[int, Any] | None:
    """The objects in its pickle, by `id`."""
    pickler = cloud_pickler()(SimpleNamespace(write=lambda _: None), protocol=5)
    with contextlib.suppress(Exception):  # each class refuses in its own way
        pickler.dump(value)
        return {key: one for key, (_, one) in pickler.memo.copy().items()}
    return None


def _reaches(value: Any, parts: Collection[int]) -> bool:
    """Through data alone. Every object leads to its class, which travels by its identity anyway."""
    is_class = isinstance(value, type) and _can_change(value)
    left, seen = deque(vars(value).values() if is_class else [value]), set[int]()
    while left and len(seen) < _OBJECTS_MAX and id(value) not in parts:
        one = left.popleft()
        if id(one) in seen or isinstance(one, type | FunctionType | ModuleType) or _is_titans(one):
            continue
        if id(one) in parts:
            return True
        seen.add(id(one))
        left += gc.get_referents(one)
    return id(value) in parts
