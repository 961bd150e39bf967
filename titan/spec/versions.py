"""Since which version of the cluster a field can be read: declared beside the field, asked before a command
enters the log.

A master that does not know a field stops at the entry that uses it, or ignores it and differs from the
others. So a field that comes with version 3 is declared `name: Since3[int] = 0`, and as long as one master
is older, whatever sets it stays out of the log. The defaults can be read by everybody. A struct that is
new as a whole has `since: ClassVar[int] = 3` instead. How to add one: `titan/fsm/DESIGN.md`.
"""

from __future__ import annotations

import functools
import typing
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final, NamedTuple, TypeVar

import msgspec

VERSION: Final = 13  # the cluster version that this build reads

_Type = TypeVar("_Type")
_Struct = TypeVar("_Struct", bound=msgspec.Struct)

Since2 = Annotated[_Type, msgspec.Meta(extra={"since": 2})]
Since3 = Annotated[_Type, msgspec.Meta(extra={"since": 3})]
Since4 = Annotated[_Type, msgspec.Meta(extra={"since": 4})]
Since5 = Annotated[_Type, msgspec.Meta(extra={"since": 5})]
Since6 = Annotated[_Type, msgspec.Meta(extra={"since": 6})]
Since7 = Annotated[_Type, msgspec.Meta(extra={"since": 7})]
Since8 = Annotated[_Type, msgspec.Meta(extra={"since": 8})]
Since9 = Annotated[_Type, msgspec.Meta(extra={"since": 9})]
Since10 = Annotated[_Type, msgspec.Meta(extra={"since": 10})]
Since11 = Annotated[_Type, msgspec.Meta(extra={"since": 11})]
Since12 = Annotated[_Type, msgspec.Meta(extra={"since": 12})]
Since13 = Annotated[_Type, msgspec.Meta(extra={"since": 13})]


def newer_values(since: Mapping[Any, int]) -> msgspec.Meta:
    """For `Annotated`: values of an older field that came later, each with its version."""
    return msgspec.Meta(extra={"values": dict(since)})


class Field(NamedTuple):
    """What is declared of one field."""

    name: str
    default: Any
    since: int
    values: Mapping[Any, int]
    structs: tuple[type[msgspec.Struct], ...]  # that it may hold
    metadata: tuple[Any, ...]  # of its `Annotated`


class Need(NamedTuple):
    """A part of a value, and the version that it came with."""

    version: int
    part: str  # jobs.train.health.path


_EVERYBODY: Final = 1


def needed_version(value: object) -> int:
    """The version that every master must have before this very value may enter the log."""
    return newest_part(value).version


def newest_part(value: object) -> Need:
    """The first of the parts that need the newest version. The value is a struct, or holds some."""
    return max(
        _needs_inside(value, ""), key=lambda need: need.version, default=Need(_EVERYBODY, "")
    )


def known_to(value: _Struct, *, version: int) -> _Struct:
    """The value without the fields that came after `version`, also in structs that it holds: for what may
    be left out."""
    if needed_version(value) <= version:
        return value
    known = {}
    for field in fields_of(type(value)):
        held = getattr(value, field.name)
        if field.since > version:
            known[field.name] = field.default
        elif isinstance(held, msgspec.Struct):
            known[field.name] = known_to(held, version=version)
    return msgspec.structs.replace(value, **known)


def since_of(kind: type[msgspec.Struct]) -> int:
    """The version that brought the struct as a whole."""
    since = getattr(kind, "since", _EVERYBODY)
    return since if isinstance(since, int) else _EVERYBODY


@functools.cache
def fields_of(kind: type[msgspec.Struct]) -> tuple[Field, ...]:
    """Every field with what is declared of it."""
    hints = typing.get_type_hints(kind, include_extras=True)
    return tuple(
        Field(
            field.name,
            _default_of(field),
            max(_declared(hints[field.name], "since", [_EVERYBODY])),
            dict(
                pair for one in _declared(hints[field.name], "values", []) for pair in one.items()
            ),
            tuple(dict.fromkeys(structs_in(hints[field.name]))),
            getattr(hints[field.name], "__metadata__", ()),
        )
        for field in msgspec.structs.fields(kind)
    )


@functools.cache
def _telling(kind: type[msgspec.Struct]) -> tuple[Field, ...]:
    """The fields whose values can need more than the struct itself does."""
    return tuple(
        one for one in fields_of(kind) if one.since > _EVERYBODY or one.values or one.structs
    )


def _needs(value: msgspec.Struct, path: str) -> Iterator[Need]:
    kind = type(value)
    yield Need(since_of(kind), path or kind.__name__)
    for field in _telling(kind):
        held = getattr(value, field.name)
        if held is field.default or held == field.default:
            continue
        part = _join(path, field.name)
        yield Need(max(field.since, field.values.get(held, 0) if field.values else 0), part)
        if field.structs:
            yield from _needs_inside(held, part)


def _needs_inside(held: Any, path: str) -> Iterator[Need]:
    if isinstance(held, msgspec.Struct):
        yield from _needs(held, path)
    elif isinstance(held, Mapping):
        for name, one in held.items():
            yield from _needs_inside(one, _join(path, name))
    elif isinstance(held, tuple | list):
        for place, one in enumerate(held):
            yield from _needs_inside(one, _join(path, getattr(one, "id", place)))


def _join(path: str, name: object) -> str:
    return f"{path}.{name}" if path else str(name)


def _default_of(field: msgspec.structs.FieldInfo) -> Any:
    if field.default_factory is not msgspec.NODEFAULT:
        return field.default_factory()
    return field.default


def _declared(hint: Any, name: str, otherwise: list[Any]) -> list[Any]:
    metas = getattr(hint, "__metadata__", ())
    found = [meta.extra[name] for meta in metas if name in (getattr(meta, "extra", None) or {})]
    return found or otherwise


def structs_in(hint: Any) -> Iterator[type[msgspec.Struct]]:
    """Every struct that a type hint names."""
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        yield hint
    for part in typing.get_args(hint):
        yield from structs_in(part)
