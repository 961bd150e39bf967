"""Gives a replayed value the class that this attempt has defined, where nobody can import that.

cloudpickle would make a copy of it, for which `isinstance`, `==` and `match` are false.
"""

from __future__ import annotations

import hashlib
import pickle
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum
from types import FunctionType
from typing import Any, Final
from weakref import WeakSet

from cloudpickle import cloudpickle

from titan.common.lazy_annotations import cloud_dumps, cloud_pickler, read_annotations
from titan.common.user_log import warn
from titan.spec import struct_pickles

_PLAIN: Final = (str, bytes, int, float, bool, type(None))
_WRAPPED: Final = {property: "fget", classmethod: "__func__", staticmethod: "__func__"}
_TRACKED: Final = cloudpickle._DYNAMIC_CLASS_TRACKER_BY_CLASS

_recorded: WeakSet[type] = WeakSet()
_copies: WeakSet[type] = WeakSet()


class Pickler(cloud_pickler()):  # type: ignore[misc]
    """For records that only later attempts of the same job read."""

    def reducer_override(self, value: Any) -> Any:
        """See `reduced`."""
        if struct_pickles.is_own_struct(type(value)):
            return struct_pickles.for_pickle(value)
        return reduced(value, cloud_dumps, pickle.loads) or super().reducer_override(value)


def reduced(kind: Any, dumps: Callable[[type], bytes], loads: Callable[[bytes], Any]) -> Any:
    """None for other values. The two functions make the copy that a replay without this class gets."""
    if not issubclass(type(kind), type) or kind.__module__ == "builtins" or not _is_own(kind):
        return None
    if cloudpickle._should_pickle_by_reference(kind):
        return None
    with suppress(Exception):  # the caller's pickler then tells why
        _recorded.add(kind)
        return found_or_copied, (_lineage(kind), _shape(kind), loads, dumps(kind))
    return None


def found_or_copied(
    names: list[str], shape: str, loads: Callable[[bytes], Any], data: bytes
) -> Any:
    """The newest equal class. Records refer to this function by name."""
    found: list[type] = [object]
    for name in names:
        below: list[list[type]] = [*map(type.__subclasses__, found)]
        found = [one for some in below for one in some if one.__qualname__ == name]
    found = [*filter(_is_own, found)]
    equal = [one for one in found if _shape(one) == shape]
    if equal and not (equal[1:] and any(map(_is_object, _captured(equal[-1])))):
        return equal[-1]
    if found:
        warn(
            "changed_type",
            f"a replayed value has a copy of the class {names[-1]}, so isinstance may be false; "
            "define it at the top level of a module",
        )
    before, copy = set(_TRACKED), loads(data)
    _copies.update(set(_TRACKED) - before)
    return copy


def _is_own(kind: type) -> bool:
    """Not one that came with the job: cloudpickle recognizes it in every attempt."""
    is_new = "<locals>" in kind.__qualname__ or kind in _recorded or kind not in _TRACKED
    return is_new and kind not in _copies


def _lineage(kind: type) -> list[str]:
    return [*_lineage(kind.__base__), kind.__qualname__] if kind.__base__ else []


def _shape(kind: type) -> str:
    """What tells apart the classes that one function makes."""
    own = {name: one for name, one in vars(kind).items() if name[:1] != "_"}
    values = [*own.values(), *_captured(kind)]
    values += [one.value for one in kind] if issubclass(kind, Enum) else []
    fields = read_annotations(kind)
    parts = (
        kind.__module__,
        sorted(own),
        [(name, getattr(one, "__name__", "")) for name, one in fields.items()],
        [one for one in values if type(one) in _PLAIN],
    )
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:16]


def _captured(kind: type) -> Iterator[object]:
    """The enclosing variables of its own methods."""
    for one in vars(kind).values():
        code = getattr(one, _WRAPPED[type(one)]) if type(one) in _WRAPPED else one
        if type(code) is FunctionType and code.__code__.co_qualname.startswith(kind.__qualname__):
            for cell in code.__closure__ or ():
                with suppress(ValueError):  # not assigned yet
                    yield cell.cell_contents


def _is_object(value: object) -> bool:
    return type(value) not in _PLAIN and not isinstance(value, type)
