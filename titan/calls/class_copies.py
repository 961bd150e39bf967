"""Corrects cloudpickle's copies of classes that nobody can import, such as those of a script.

By itself it sorts their attributes, and drops qualified names, slots, the aliases of enumerations and the
attributes of their members. The corrected pickle names no function of Titan, so any release reads it.
"""

from __future__ import annotations

import abc
import contextlib
import enum
import typing
from collections.abc import Mapping
from types import FunctionType
from typing import Any, Final

_MEMBERS: Final = "members"  # in the part of a class's state that cloudpickle passes over
_VALUES: Final = "values"  # there too: further values, each with the name of its member
_MADE_WITH_A_MEMBER: Final = frozenset(("_name_", "__objclass__", "_sort_order_", "_inverted_"))
_DATA_TYPES: Final = (int, float, str, bytes, tuple)
_ALWAYS_TRAVEL: Final = (type(None), bool, int, float, str, bytes, FunctionType)


def corrected(kind: type, reduced: Any) -> Any:
    """`reduced`: what cloudpickle's `reducer_override` has returned for the class."""
    match reduced:
        case (make, given, (dict() as attributes, _), *rest):
            pass
        case _:
            return reduced
    extra: dict[str, Any] = {}
    if issubclass(kind, enum.Enum):
        members = kind.__members__
        given = (*given[:3], {name: _data_of(one) for name, one in members.items()}, *given[4:])
        attributes = {name: one for name, one in attributes.items() if name not in members}
        extra[_MEMBERS] = {name: _state_of(one) for name, one in members.items()}
        by_value = kind._value2member_map_.items()
        extra[_VALUES] = [
            (value, one._name_)
            for value, one in by_value
            if one._name_ in members and value is not one._value_
        ]
    elif typing.is_typeddict(kind):  # its bases are not those that it could be made from
        given = (*given[:2], (), *given[3:])
    else:
        _warn_of_metaclass(kind)
        attributes = _as_defined(kind, attributes)
        is_plain = type(kind) in (type, abc.ABCMeta) and FunctionType not in map(type, given[2])
        if is_plain and _has_own_slots(kind):  # `NamedTuple`, a function, declares them itself
            given = (*given[:3], {**given[3], "__slots__": vars(kind)["__slots__"]}, *given[4:])
    return make, given, (attributes, extra), *rest


def _warn_of_metaclass(kind: type) -> None:
    """A library's metaclass may register the class by its attributes, which a copy gets too late."""
    start = type(kind).__init__
    if type(start) is FunctionType and "-packages/" in start.__code__.co_filename:
        from titan.calls.arrival import warn_once

        if (package := start.__module__.partition(".")[0]) != "typing_extensions":
            warn_once(
                f"calls get a copy of the class {kind.__qualname__}, which {package} may not know; "
                "move it to a module"
            )


def of_annotation(value: Any) -> Any:
    """What `__reduce__` would return for a script's `NewType` and the like, whose own pickle is only a
    name; None for anything else."""
    kind = type(value)
    if kind not in (typing.NewType, typing.ParamSpec, typing.TypeVarTuple):
        return None
    if value.__module__ != "__main__":
        return None
    more = (value.__supertype__,) if kind is typing.NewType else ()
    return kind, (value.__name__, *more), {"__module__": "__main__"}


def _as_defined(kind: type, sent: Mapping[str, Any]) -> dict[str, Any]:
    """In their order, and with those that are the same object in a base."""
    found = {
        name: sent.get(name, one)
        for name, one in vars(kind).items()
        if name in sent or (type(one) in _ALWAYS_TRAVEL and not name.startswith("__"))
    }
    is_nested = kind.__qualname__ != kind.__name__
    return {**found, **sent, **({"__qualname__": kind.__qualname__} if is_nested else {})}


def _has_own_slots(kind: type) -> bool:
    """Not if `__slots__` was assigned after the class was made, which has no effect."""
    slots = vars(kind).get("__slots__")
    names = (slots,) if type(slots) is str else slots
    if not isinstance(names, tuple | list | dict):
        return False
    return "__dict__" not in vars(kind) or "__dict__" in names


def _data_of(member: Any) -> Any:
    """The string or number that a member is, which its own `__new__` can make differ from its value."""
    data_type = type(member)._member_type_
    if data_type.__module__ in ("datetime", "decimal"):
        return data_type.__reduce__(member)[1]
    return data_type.__getnewargs__(member)[0] if data_type in _DATA_TYPES else member._value_


def _state_of(member: enum.Enum) -> dict[str, Any]:
    return {name: one for name, one in vars(member).items() if name not in _MADE_WITH_A_MEMBER}


def fill_members(kind: Any, state: Any) -> None:
    """After cloudpickle has filled the class from `state`."""
    members = state[1].get(_MEMBERS, {})
    for name, attributes in members.items():
        vars(kind[name]).update(attributes)
    by_value = kind._value2member_map_ if members else {}
    for value in [value for value, one in by_value.items() if one._name_ in members]:
        del by_value[value]
    for name in members:
        with contextlib.suppress(TypeError):  # its value cannot be hashed
            by_value.setdefault(kind[name]._value_, kind[name])
    for value, name in state[1].get(_VALUES, ()):
        by_value.setdefault(value, kind[name])
