"""Plain data becomes what an annotation names, and nothing becomes something else without a word.

msgspec does most of it. What it takes for no annotation of data (unions of data classes, classes of
libraries inside of lists) is gone through here, part by part. `check_arrival` compares, where a call is
made, what was given with what will arrive.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import datetime
import decimal
import enum
import functools
import types
import typing
import uuid
from collections.abc import Hashable, Iterator
from pathlib import PurePath
from typing import Any, Final

import msgspec

from titan.calls.arrays import kind_of
from titan.calls.data_classes import fields_of, is_model
from titan.calls.noted_types import MAPPINGS, note_of
from titan.spec.call_annotations import Unknown

_BUILTIN: Final = (
    bytes,
    bytearray,
    datetime.datetime,
    datetime.date,
    datetime.time,
    datetime.timedelta,
    decimal.Decimal,
    uuid.UUID,
)
_PLAIN: Final = frozenset((str, int, float, bool, bytes, type(None)))
_UNIONS: Final = (typing.Union, types.UnionType)
_VALUES: Final = (str, int, float, datetime.date, datetime.timedelta)
_OTHER_THAN_LIST: Final = (tuple, set, frozenset)
_encode = msgspec.msgpack.Encoder().encode


# --- in ----------------------------------------------------------------------------------------------


def as_type(value: Any, kind: Any, *, where: str) -> Any:
    """Plain data as the annotation says. An annotation that says nothing about data leaves it as it is.

    Raises `TypeError` that begins with `where` when the value is not what the annotation says.
    """
    if kind is Unknown:
        return value
    try:
        return msgspec.convert(value, kind, builtin_types=_BUILTIN, dec_hook=_foreign)
    except msgspec.ValidationError as error:
        raise TypeError(f"{where}: {error}") from None
    except (TypeError, NotImplementedError):
        return _by_parts(value, kind)
    finally:
        _drop_caches(kind)


def _drop_caches(kind: Any) -> None:
    """msgspec leaves a note on each class that it has read, which cannot be pickled. On a class of a script
    or a notebook it would break cloudpickle, and with it joblib and Dask."""
    with contextlib.suppress(TypeError):  # an annotation without a hash
        for one in _unimportable_classes(kind):
            with contextlib.suppress(AttributeError):
                del one.__msgspec_cache__


@functools.lru_cache(maxsize=1024)
def _unimportable_classes(kind: Any) -> tuple[Any, ...]:
    classes = [one for one in parts_of_hint(kind) if isinstance(one, type)]
    return tuple(one for one in classes if one.__module__ == "__main__" or "<" in one.__qualname__)


def parts_of_hint(kind: Any) -> list[Any]:
    """Everything that an annotation names, also through the fields of its classes."""
    seen: dict[int, Any] = {}
    left = [kind]
    while left:
        one = left.pop()
        if id(one) not in seen:
            seen[id(one)] = one
            left += [typing.get_origin(one), *typing.get_args(one)]
            with contextlib.suppress(Exception):  # no class, or annotations that cannot be read
                left += typing.get_type_hints(one).values()
    return list(seen.values())


def is_loose(hint: Any) -> bool:
    """Whether `as_type` may change a value that the annotation accepts: it makes a list of a tuple for
    `Sequence`, and drops the keys that a typed dictionary does not declare."""
    try:
        return _is_loose(hint)
    except TypeError:  # an annotation without a hash
        return True


@functools.lru_cache(maxsize=1024)
def _is_loose(hint: Any) -> bool:
    for one in parts_of_hint(hint):
        is_abstract = getattr(one, "__module__", "") == "collections.abc"
        if is_abstract or (isinstance(one, type) and hasattr(one, "__total__")):
            return True
        kinds = [typing.get_origin(it) or it for it in _members(one) if it is not type(None)]
        if len(kinds) > 1 and any(kind in _OTHER_THAN_LIST for kind in kinds):
            return True
    return False


def may_have_widened(plain: Any, made: Any, hint: Any) -> bool:
    """Whether `as_type` may have made a float of an int. Encoding both is far faster than a walk."""
    if type(plain) in _PLAIN:
        return type(made) is not type(plain)
    try:
        return _names_floats(hint) and _encode(made) != _encode(plain)
    except (TypeError, ValueError, OverflowError):  # what msgpack lacks, such as an array
        return True


@functools.lru_cache(maxsize=1024)
def _names_floats(hint: Any) -> bool:
    return any(one is float or one is complex for one in parts_of_hint(hint))


def keeps_plain(hint: Any, kind: Any) -> bool:
    """Whether the annotation accepts this class, and makes no other of plain items."""
    try:
        return _keeps_plain(hint, kind)
    except TypeError:  # an annotation without a hash
        return False


@functools.lru_cache(maxsize=1024)
def _keeps_plain(hint: Any, kind: Any) -> bool:
    classes = {one for one in parts_of_hint(hint) if isinstance(one, type)}
    is_plain_only = classes <= {*_PLAIN, list, tuple, dict, object, Any, types.UnionType}
    return is_plain_only and accepts_class(kind, hint)


def is_accepted(value: Any, hint: Any) -> bool:
    """Whether the annotation names the value's class or one of its bases."""
    return any(_is_one(value, one, otherwise=False) for one in _members(hint))


def accepts_class(kind: type, hint: Any) -> bool:
    """`is_accepted` for the objects of a class, also if the annotation says nothing that can be checked."""
    for member in _members(hint):
        one = getattr(member, "__supertype__", member)
        one = dict if typing.is_typeddict(one) else typing.get_origin(one) or one
        try:
            if one is Any or one is Unknown or issubclass(kind, one):
                return True
        except TypeError:  # None, a type variable or a protocol
            return True
    return False


def takes_plain(plain: Any, kind: type, hint: Any) -> bool:
    """Whether an object of named data stays `plain`, which the annotation accepts without naming its class.

    Released programs index a dataclass and compare an enum with its value there. A named tuple,
    `StrEnum` or `IntEnum` acts like its plain value, so it keeps its class.
    """
    if issubclass(kind, tuple | enum.ReprEnum) or any(one is kind for one in _members(hint)):
        return False
    return hint is None or any(one is Any for one in _members(hint)) or is_accepted(plain, hint)


def is_asked_for(value: Any, hint: Any) -> bool:
    """`is_accepted` for an annotation that says more than `object` does."""
    named = [getattr(one, "__supertype__", one) for one in _members(hint) if one is not object]
    return any(is_accepted(value, one) for one in named)


def hints_of_parts(hint: Any, count: int, *, is_mapping: bool = False) -> list[Any]:
    """What an annotation says of each item, or of each value of a mapping."""
    if hint is None:
        return [None] * count
    return _inner(hint, dict, 2)[-1:] * count if is_mapping else _inner(hint, list, count)


def _foreign(kind: Any, value: Any) -> Any:
    parts, kind = typing.get_args(kind), typing.get_origin(kind) or kind
    if not isinstance(kind, type):
        raise NotImplementedError
    if _is_one(value, kind, otherwise=False):
        return value
    if issubclass(kind, PurePath) and isinstance(value, str | PurePath):
        return kind(value)
    if kind is complex and isinstance(value, int | float):
        return complex(value)
    if is_model(kind):
        return _model(kind, value)
    if kind in MAPPINGS and isinstance(value, dict):
        keys, values = (*parts, Any, Any)[:2]
        items = {_part(key, keys): _part(one, values) for key, one in value.items()}
        make: Any = kind
        return make(None, items) if make is collections.defaultdict else make(items)
    if issubclass(kind, _VALUES) or _is_of_numpy(kind):
        with contextlib.suppress(Exception):  # a class that is not made of its value
            made = kind(value)
            if made == value:
                return made
    raise NotImplementedError


def _model(kind: Any, value: Any) -> Any:
    """A model travels as its fields, which a root model or one with paths as aliases does not take."""
    try:
        return kind.model_validate(value)
    except ValueError:
        if type(value) is dict and value.keys() == _names_of(kind):
            with contextlib.suppress(TypeError, ValueError):
                if kind.__pydantic_root_model__:
                    return kind.model_validate(value["root"])
                return kind.model_validate(value, by_name=True)
        raise


def _is_of_numpy(kind: type) -> bool:
    return any(one.__module__ == "numpy" and one.__name__ == "generic" for one in kind.__mro__)


def _by_parts(value: Any, kind: Any) -> Any:
    origin, parts = typing.get_origin(kind), typing.get_args(kind)
    if origin is typing.Annotated:
        return _part(value, parts[0])
    if origin in _UNIONS:
        return _member(value, parts)
    if dataclasses.is_dataclass(kind) and isinstance(kind, type) and isinstance(value, dict):
        return _data_class(value, kind)
    if not isinstance(origin, type) or not parts:
        return value
    if isinstance(value, dict) and len(parts) == 2 and isinstance(value, origin):
        return {_part(key, parts[0]): _part(one, parts[1]) for key, one in value.items()}
    if isinstance(value, list | tuple) and (origin is tuple or isinstance(value, origin)):
        hints = _hints_of_items(parts, len(value), is_tuple=origin is tuple)
        made = [_part(one, hint) for one, hint in zip(value, hints, strict=True)]
        return tuple(made) if origin is tuple else type(value)(made)
    return value


def _part(value: Any, kind: Any) -> Any:
    try:
        return as_type(value, kind, where="")
    except TypeError:
        return value


def _member(value: Any, kinds: tuple[Any, ...]) -> Any:
    """Of a union: the class that has exactly these fields, then whatever takes the value."""
    if type(value) in kinds and type(value) is not dict:
        return value
    names = value.keys() if isinstance(value, dict) else None
    exact = [one for one in kinds if names is not None and _names_of(one) == names]
    for kind in (*exact, *(one for one in kinds if one not in exact)):
        try:
            made = msgspec.convert(value, kind, builtin_types=_BUILTIN, dec_hook=_foreign)
        except (TypeError, NotImplementedError):
            made = _by_parts(value, kind)
        except msgspec.ValidationError:
            continue
        if made is not value or type(value) is kind:
            return made
    return value


def _names_of(kind: Any) -> set[str] | None:
    fields = fields_of(kind) if isinstance(kind, type) else None
    return None if fields is None else {name for _, name in fields}


def _data_class(value: dict[str, Any], kind: type) -> Any:
    """One with a field that msgspec does not know."""
    hints, fields = field_hints(kind), dataclasses.fields(kind)
    given = {
        one: _part(value[one.name], hints.get(one.name, Any)) for one in fields if one.name in value
    }
    try:
        made = kind(**{field.name: one for field, one in given.items() if field.init})
    except TypeError:  # fields are missing
        return value
    for field, one in given.items():
        if not field.init:
            object.__setattr__(made, field.name, one)
    return made


@functools.lru_cache(maxsize=1024)
def field_hints(kind: Any) -> dict[str, Any]:
    """The annotations of a class; none if they cannot be read."""
    try:
        return typing.get_type_hints(kind)
    except Exception:  # expressions of the user's, which may raise anything
        return {}


# --- out ---------------------------------------------------------------------------------------------


def check_arrival(sent: Any, arrived: Any, hint: Any, *, where: str) -> str:
    """Raise `TypeError` when the annotation makes another value of what it accepts.

    What it does not accept, it may convert. Returns a warning about the first such part, or "".
    """
    converted: list[str] = []
    _compare(sent, arrived, hint, where, converted)
    return converted[0] if converted else ""


def _is_converted(sent: Any, arrived: Any, hint: Any) -> bool:
    """Of a value that arrives as another class. `arrival.py` warns of those that have lost their own."""
    kind = type(sent)
    if kind.__qualname__ == type(arrived).__qualname__:
        return False
    return kind.__module__ == "builtins" or not accepts_class(kind, hint)


def _compare(sent: Any, arrived: Any, hint: Any, where: str, converted: list[str]) -> None:
    kind: Any = type(sent)
    if kind is not type(arrived) and not converted and _is_converted(sent, arrived, hint):
        converted.append(
            f"{where}: {_said(kind)} arrives as {_said(type(arrived))}, because of the annotation; "
            "make the two agree"
        )
    if kind not in _PLAIN:
        _compare_parts(sent, arrived, hint, where, converted)


def _are_same_and_plain(sent: Any, arrived: Any) -> bool:
    kinds = set(map(type, sent))
    return kinds <= _PLAIN and kinds.issuperset(map(type, arrived))


def _compare_parts(sent: Any, arrived: Any, hint: Any, where: str, converted: list[str]) -> None:
    kind: Any = type(sent)
    if sent is arrived and kind_of(sent):
        return
    if kind in (list, tuple) and isinstance(arrived, list | tuple):
        if not _are_same_and_plain(sent, arrived):
            hints = _inner(hint, kind, len(sent))
            for n, (one, other, said) in enumerate(zip(sent, arrived, hints, strict=False)):
                _compare(one, other, said, f"{where}, [{n}]", converted)
        return
    if (kind is dict or kind in MAPPINGS) and isinstance(arrived, dict):
        if not _are_same_and_plain(sent.values(), arrived.values()):
            said = _inner(hint, dict, 2)[-1]
            for key, one in sent.items():
                _compare(one, arrived.get(key, one), said, f"{where}, [{key!r}]", converted)
        return
    if kind in (list, tuple, dict):
        return
    if type(arrived) is not kind:
        if _is_other(sent, arrived, hint):
            raise TypeError(
                f"{where}: {_said(kind)} would arrive as {_said(type(arrived))}; annotate it with the "
                "exact class, or give the task serializer='pickle'"
            )
        return
    if note_of(sent) is None and (lost := _lost_attribute(sent, arrived)):
        raise TypeError(
            f"{where}: {_said(kind)} would change when serialized, because .{lost} is not a field; "
            "use serializer='pickle'"
        )
    attributes = [name for name, _ in fields_of(kind) or ()]
    said = field_hints(typing.cast("Hashable", kind)) if attributes else {}
    for name in attributes:
        one, other = getattr(sent, name), getattr(arrived, name)
        _compare(one, other, said.get(name), f"{where}, .{name}", converted)


def _lost_attribute(sent: Any, arrived: Any) -> str:
    """One that is no field, or "". A class attribute of the same name, such as a cached property, makes
    its value again."""
    names = getattr(sent, "__dict__", {}).keys() - getattr(arrived, "__dict__", {}).keys()
    lost = [name for name in names if name[:2] != "__" and not hasattr(type(sent), name)]
    for hidden in ("__pydantic_private__", "__pydantic_extra__") if is_model(type(sent)) else ():
        had, has = getattr(sent, hidden) or {}, getattr(arrived, hidden) or {}
        for name in had.keys() | has.keys():
            try:
                if (name in had, had.get(name)) != (name in has, has.get(name)):
                    lost.append(name)
            except ValueError:  # arrays
                lost.append(name)
    return min(lost, default="")


def is_plain(value: Any) -> bool:
    """Whether it surely arrives as it is; looks at the value and what it holds, no deeper."""
    kind = type(value)
    if kind is dict:
        value = value.values()
    return kind in _PLAIN or (kind in (list, tuple, dict) and _PLAIN.issuperset(map(type, value)))


def _is_other(sent: Any, arrived: Any, hint: Any) -> bool:
    has_names = _names_of(type(sent)) is not None or isinstance(sent, enum.Enum)
    if type(arrived).__qualname__ == type(sent).__qualname__ and has_names:
        return False  # one class, imported as a script and as a module
    if isinstance(sent, _VALUES) and bool(arrived == sent):
        return False
    if _names_of(type(arrived)) is not None:
        return True
    members = list(_members(hint))
    if any(one in (None, Any, object) or isinstance(one, typing.TypeVar) for one in members):
        return False
    if Unknown in members:
        return has_names
    meant = [one for one in members if _is_one(sent, one, otherwise=has_names)]
    return bool(meant) and not any(_is_one(arrived, one, otherwise=False) for one in meant)


def _is_one(value: Any, kind: Any, *, otherwise: bool) -> bool:
    """`otherwise`: for protocols, which cannot be asked."""
    kind = dict if typing.is_typeddict(kind) else typing.get_origin(kind) or kind
    try:
        return isinstance(value, kind)
    except TypeError:
        return otherwise


def _members(hint: Any) -> Iterator[Any]:
    origin = typing.get_origin(hint)
    if origin is typing.Annotated:
        yield from _members(typing.get_args(hint)[0])
    elif origin in _UNIONS:
        for one in typing.get_args(hint):
            yield from _members(one)
    else:
        yield hint


def _inner(hint: Any, kind: type, count: int) -> list[Any]:
    """What the annotation says of the items of a list, tuple or dictionary; None where it says nothing."""
    for one in _members(hint):
        origin, parts = typing.get_origin(one), typing.get_args(one)
        is_like = isinstance(origin, type) and (issubclass(kind, origin) or kind is not dict)
        if parts and (is_like or (origin in MAPPINGS and len(parts) == count)):
            if kind is dict:
                return list(parts)
            return _hints_of_items(parts, count, is_tuple=origin is tuple)
    return [None] * count


def _hints_of_items(parts: tuple[Any, ...], count: int, *, is_tuple: bool) -> list[Any]:
    if is_tuple and Ellipsis not in parts:
        return [*parts, *[None] * count][:count]
    return [parts[0]] * count


def _said(kind: type) -> str:
    return kind.__qualname__
