"""Corrects cloudpickle's copies of classes that nobody can import, such as those of a script.

By itself it sorts their attributes, and drops qualified names, slots, the aliases of enumerations and the
attributes of their members. The corrected pickle names no function of Titan, so any release reads it.
"""

from __future__ import annotations

import abc
import contextlib
import enum
import functools
import inspect
import operator
import typing
import weakref
from collections.abc import Mapping
from types import FunctionType
from typing import Any, Final

import msgspec

from titan.calls import annotation_names
from titan.calls.object_copies import Calling
from titan.common.lazy_annotations import read_annotations

_MEMBERS: Final = "members"  # in the part of a class's state that cloudpickle passes over
_VALUES: Final = "values"  # there too: further values, each with the name of its member
_ABSTRACT: Final = "abstract"  # and the imported classes with which it is registered
_ANNOTATED: Final = "annotated"  # and the globals that its string annotations name
_MADE_WITH_A_MEMBER: Final = frozenset(("_name_", "__objclass__", "_sort_order_", "_inverted_"))
_DATA_TYPES: Final = (int, float, str, bytes, tuple)
_OF_THE_LAYOUT: Final = (
    "__module__",
    "__dict__",
    "__weakref__",
    "__slots__",
    "__slotnames__",
    "_abc_impl",
)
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
        if getattr(own := kind._generate_next_value_, "__module__", "") == "__main__":
            attributes["_generate_next_value_"] = staticmethod(own)
        if type(kind) is not type(kind.__bases__[-1]):  # the copy is made with that metaclass
            attributes["__class__"] = type(kind)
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
        attributes = _as_defined(kind, attributes)
        metas = (one for one in inspect.getmro(type(kind)) if one.__module__ != "__main__")
        is_plain = {type, abc.ABCMeta, object}.issuperset(metas) and FunctionType not in map(
            type, given[2]
        )
        if is_plain and _has_own_slots(kind):  # `NamedTuple`, a function, declares them itself
            given = (*given[:3], {**given[3], "__slots__": vars(kind)["__slots__"]}, *given[4:])
        elif issubclass(kind, msgspec.Struct):
            given = _of_struct(kind, given)
            attributes.pop("__msgspec_cache__", None)
    if abstract := _registrations(abc.get_cache_token()).get(weakref.ref(kind)):
        extra[_ABSTRACT] = abstract
    if annotated := annotation_names.to_send(kind):
        extra[_ANNOTATED] = annotated
    return make, given, (attributes, extra), *rest


def _of_struct(kind: Any, given: tuple[Any, ...]) -> tuple[Any, ...]:
    """It takes its fields and options only when it is made."""
    config, names = kind.__struct_config__, kind.__struct_fields__
    options = {one: getattr(config, one) for one in dir(config) if not one.startswith("_")}
    defaults = dict(zip(reversed(names), reversed(kind.__struct_defaults__), strict=False))
    keys = dict(zip(names, kind.__struct_encode_fields__, strict=True))
    own = [one for one in read_annotations(kind) if one in names]
    body = {**given[3], "__annotations__": dict.fromkeys(own, Any)}
    for name in own:
        default = defaults.get(name, msgspec.NODEFAULT)
        field = {} if default is msgspec.NODEFAULT else {"default": default}
        if type(default).__module__ == "msgspec._core" and hasattr(default, "factory"):
            field = {"default_factory": default.factory}
        body[name] = Calling(functools.partial(msgspec.field, name=keys[name], **field))
    options["kw_only"] = any(one not in kind.__match_args__ for one in own)
    if "__post_init__" in vars(kind):
        body["__post_init__"] = operator.methodcaller("__post_init__")  # until it is filled
    return functools.partial(given[0], **options), *given[1:3], body, *given[4:]


@functools.lru_cache(maxsize=1)
def _registrations(_token: object) -> dict[weakref.ref[type], list[type]]:
    """For each class, the abstract classes that do not travel and have it as a virtual subclass."""
    found: dict[weakref.ref[type], list[type]] = {}
    left: list[type] = [object]
    seen = set[int]()
    for kind in left:
        if id(kind) not in seen:
            seen.add(id(kind))
            left += type.__subclasses__(kind)
            if isinstance(kind, abc.ABCMeta) and "_abc_impl" in vars(kind):
                is_imported = kind.__module__ != "__main__" and "<" not in kind.__qualname__
                for one in vars(abc)["_get_dump"](kind)[0] if is_imported else ():
                    found.setdefault(one, []).append(kind)
    return found


def _as_defined(kind: type, sent: Mapping[str, Any]) -> dict[str, Any]:
    """In their order, and with those that are the same object in a base."""
    found = {}
    for name, one in vars(kind).items():
        if name in sent:
            found[name] = sent[name]
        elif name not in _OF_THE_LAYOUT:
            bases = (it for it in kind.__bases__ if vars(it).get(name, found) is one)
            if (base := next(bases, None)) is not None:
                is_sent = type(one) in _ALWAYS_TRAVEL or base.__module__ == "__main__"
                found[name] = one if is_sent else Calling(inspect.getattr_static, base, name)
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
    if data_type in _DATA_TYPES:
        return data_type.__getnewargs__(member)[0]
    is_method = hasattr(type(member._value_), "__get__")
    return Calling(enum.member, member._value_) if is_method else member._value_


def _state_of(member: enum.Enum) -> dict[str, Any]:
    return {name: one for name, one in vars(member).items() if name not in _MADE_WITH_A_MEMBER}


def complete(kind: Any, state: Any) -> None:
    """After cloudpickle has filled the class from `state`."""
    for abstract in state[1].get(_ABSTRACT, ()):
        abc.ABCMeta.register(abstract, kind)
    annotation_names.publish(state[1].get(_ANNOTATED, {}))
    members = state[1].get(_MEMBERS, {})
    for name, attributes in members.items():
        vars(kind._member_map_[name]).update(attributes)
    by_value = kind._value2member_map_ if members else {}
    for value in [value for value, one in by_value.items() if one._name_ in members]:
        del by_value[value]
    for name in members:
        with contextlib.suppress(TypeError):  # its value cannot be hashed
            by_value.setdefault(kind._member_map_[name]._value_, kind._member_map_[name])
    for value, name in state[1].get(_VALUES, ()):
        by_value.setdefault(value, kind._member_map_[name])
