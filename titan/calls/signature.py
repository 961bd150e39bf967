"""A function's signature as the parameters of a pipeline, and a run's parameters as its arguments."""

from __future__ import annotations

import base64
import copy
import dataclasses
import enum
import functools
import inspect
import re
import types
import typing
from collections.abc import Callable, Container, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any, Final, NamedTuple
from uuid import UUID

import msgspec
from msgspec.structs import replace

from titan.calls.parameters import hints_of
from titan.common.lazy_annotations import read_signature
from titan.errors import InvalidSpec
from titan.limits import DESCRIPTION_CHARS_MAX
from titan.spec.call_annotations import Unknown
from titan.spec.inputs import read_value
from titan.spec.model import JSON_TYPES, Input, Scalar
from titan.spec.task_signature import FORMATS

_TYPES: Final = {str: "string", int: "int", float: "float", bool: "bool", date: "date"}
_ALLOWED: Final = (
    "str, bytes, int, float, bool, date, datetime, Decimal, UUID, Path, a Literal, an enum, list, "
    "dict, a data class or a pydantic model, each optionally with None"
)
_IN_TEXT: Final = {datetime: "date-time", Decimal: "decimal", UUID: "uuid", bytes: "byte"}
_IN_JSON: Final = (list, tuple, set, frozenset, dict, Sequence, Mapping)
_EMPTY: Final = inspect.Parameter.empty
_SECTION: Final = re.compile(r"^(?:(?:Args|Arguments|Parameters):?$|:param )", re.MULTILINE)


class _Parameter(NamedTuple):
    """`members`: what each choice stands for."""

    written: inspect.Parameter
    declared: Input
    members: Mapping[Any, Any]
    is_path: bool = False
    parse: Callable[[str], Any] | None = None  # of a value that a run has as text
    json_type: Any = None  # if that text is JSON
    format: str = ""  # otherwise: one of `FORMATS`


def inputs_of(function: Callable[..., Any]) -> dict[str, Input]:
    """Raises `InvalidSpec` that names each parameter that a run cannot have."""
    text = inspect.getdoc(function) or ""
    return {
        name: replace(one.declared, help=_help(text, name) or one.declared.help)
        for name, one in _parameters(function).items()
    }


def with_json_types(function: Callable[..., Any], inputs: Mapping[str, Input]) -> dict[str, Input]:
    """Declare the lists and dictionaries that the masters can check before a run starts."""
    hints, typed = hints_of(function), dict(inputs)
    for name, declared in inputs.items():
        options = _options(hints.get(name))
        for type_name, kind in JSON_TYPES.items():
            stricter = replace(declared, type=type_name)
            if kind in options and not read_value(stricter, declared.default)[1]:
                typed[name] = stricter
    return typed


def json_parameters(function: Callable[..., Any]) -> dict[str, Any]:
    """Return the types of the parameters that a run has as JSON text."""
    return {name: one.json_type for name, one in _parameters(function).items() if one.json_type}


def formats_of(function: Callable[..., Any]) -> dict[str, str]:
    """Return the formats of the parameters that a run has as other text."""
    return {name: one.format for name, one in _parameters(function).items() if one.format}


def nullable_of(function: Callable[..., Any]) -> tuple[str, ...]:
    """Return the parameters whose annotation allows None."""
    hints = hints_of(function)
    return tuple(name for name in _parameters(function) if type(None) in _options(hints.get(name)))


def summary_of(function: Callable[..., Any]) -> str:
    """The docstring before its list of parameters, as a pipeline's description."""
    text = _SECTION.split(inspect.getdoc(function) or "")[0].strip()
    text = "".join(one for one in text if one.isprintable() or one == "\n")
    return text if len(text) <= DESCRIPTION_CHARS_MAX else text[: DESCRIPTION_CHARS_MAX - 1] + "…"


def arguments_of(
    function: Callable[..., Any], values: Mapping[str, Scalar], *, nulls: Container[str] = ()
) -> tuple[list[Any], dict[str, Any]]:
    """Those of a run's parameters that the function names. Raises `InvalidSpec`.

    `nulls`: those for which None does not stand for the default.
    """
    args, kwargs = [], {}
    for name, one in _parameters(function).items():
        read, why = read_value(one.declared, values.get(name))
        if why or (read is None and one.declared.required):
            raise InvalidSpec(problems=(_about(function, name, why or "is required"),))
        value: Any = read
        if read is None:
            value = None if one.written.default is _EMPTY or name in nulls else one.written.default
            value = copy.deepcopy(value) if one.parse else value  # The call may change a list.
        elif one.parse is not None:
            try:
                value = (
                    copy.deepcopy(one.written.default)
                    if read == one.declared.default
                    else one.parse(str(read))
                )
            except (msgspec.DecodeError, ValueError, ArithmeticError) as error:
                why = f"must be {one.declared.help}" + ("" if one.format else f": {error}")
                raise InvalidSpec(problems=(_about(function, name, why),)) from None
        elif one.members:
            value = one.members[read]
        elif one.is_path:
            value = Path(str(read))
        elif one.declared.type == "date":
            value = date.fromisoformat(str(read))
        if one.written.kind is inspect.Parameter.POSITIONAL_ONLY:
            args.append(value)
        else:
            kwargs[name] = value
    return args, kwargs


def _about(function: Callable[..., Any], name: str, why: str) -> str:
    return f"parameter {name!r} of {function.__qualname__}: {why}"


@functools.lru_cache(maxsize=1)  # A process reads them for every call.
def _parameters(function: Callable[..., Any]) -> dict[str, _Parameter]:
    hints, found, wrong = hints_of(function), {}, []
    for name, written in read_signature(function).parameters.items():
        try:
            found[name] = _parameter(written, hints.get(name, _EMPTY))
        except ValueError as why:
            wrong.append(_about(function, name, str(why)))
    if wrong:
        raise InvalidSpec(problems=tuple(wrong))
    return found


def _parameter(written: inspect.Parameter, hint: Any) -> _Parameter:
    default = written.default
    if written.kind in (written.VAR_POSITIONAL, written.VAR_KEYWORD):
        raise ValueError("a pipeline cannot take *args or **kwargs")
    if hint is _EMPTY and (default is _EMPTY or default is None):
        raise ValueError(f"needs an annotation: {_ALLOWED}")
    if hint is Unknown:
        raise ValueError("its annotation names something that is not imported at run time")
    hint = type(default) if hint is _EMPTY else hint
    options = _options(hint)
    given = [one for one in options if one is not type(None)]
    if len(given) == 1 and _is_given_as_text(given[0]):
        return _as_text(written, given[0], is_optional=given != options)
    is_path = given in ([Path], [type(Path())])
    if is_path:
        given, options = [str], [str if one in given else one for one in options]
        default = str(default) if isinstance(default, Path) else default
    members = _members(given)
    kinds = {*map(type, members)} if members else given
    kind = next((name for one, name in _TYPES.items() if list(kinds) == [one]), "")
    if not kind:
        raise ValueError(f"{inspect.formatannotation(hint)} is not supported; use {_ALLOWED}")
    is_required = default is _EMPTY and given == options
    declared = Input(type=kind, required=is_required, choices=tuple(members))
    if default is not _EMPTY and default is not None:
        keys = (key for key, one in members.items() if one == default)
        read, why = read_value(declared, next(keys, default))
        if why or (not members and read != default and type(default) is not date):
            raise ValueError(f"its default {why or f'{default!r} is not of that type'}")
        declared = replace(declared, default=read)
    return _Parameter(written, declared, members, is_path)


def _is_given_as_text(hint: Any) -> bool:
    kind = typing.get_origin(hint) or hint
    is_model = hasattr(kind, "model_validate_json") or dataclasses.is_dataclass(kind)
    return is_model or kind in (*_IN_JSON, *_IN_TEXT)


def _as_text(written: inspect.Parameter, hint: Any, *, is_optional: bool) -> _Parameter:
    default, shown = written.default, inspect.formatannotation(hint)
    write: Callable[[Any], str]
    form = f"JSON of type {hint.__name__ if isinstance(hint, type) else shown}"
    named = _IN_TEXT.get(hint, "") if isinstance(hint, type) else ""
    try:
        if named:
            (parse, form), write = FORMATS[named], _base64_of if hint is bytes else str
        elif hasattr(hint, "model_validate_json"):
            parse, write = hint.model_validate_json, hint.model_dump_json
        else:
            parse, write = functools.partial(_decoded, msgspec.json.Decoder(hint)), _json_of
        text = None if default is _EMPTY or default is None else write(default)
    except (TypeError, AttributeError, ValueError):
        raise ValueError(f"{shown} or its default has no form in JSON") from None
    is_required = default is _EMPTY and not is_optional
    declared = Input(type="string", required=is_required, default=text, help=form)
    return _Parameter(
        written, declared, {}, parse=parse, json_type=None if named else hint, format=named
    )


def _decoded(decoder: msgspec.json.Decoder[Any], text: str) -> Any:
    """msgspec drops the fields that a data class lacks, so a misspelled one would get its default."""
    value = decoder.decode(text)
    pairs = [(msgspec.json.decode(text), value)]
    for given, made in pairs:
        if dataclasses.is_dataclass(made) and isinstance(given, dict):
            if unknown := given.keys() - {one.name for one in dataclasses.fields(made)}:
                raise ValueError(f"unknown field {min(unknown)!r}")
            pairs += ((one, getattr(made, name)) for name, one in given.items())
        elif isinstance(made, dict) and isinstance(given, dict):
            pairs += zip(given.values(), made.values(), strict=False)
        elif isinstance(made, list | tuple) and isinstance(given, list):
            pairs += zip(given, made, strict=False)
    return value


def _base64_of(value: bytes) -> str:
    return base64.b64encode(value).decode()


def _json_of(value: Any) -> str:
    return msgspec.json.encode(value, order="deterministic").decode()


def _options(hint: Any) -> list[Any]:
    """The members of a union, with one `Literal` for each value."""
    origin, parts = typing.get_origin(hint), typing.get_args(hint)
    if origin is typing.Literal:
        return [type(None) if one is None else origin[one] for one in parts]
    if origin in (typing.Union, types.UnionType):
        return [option for part in parts for option in _options(part)]
    if origin is typing.Annotated:
        return _options(parts[0])
    inner = getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None)
    return [hint] if inner is None else _options(inner)


def _members(options: list[Any]) -> dict[Any, Any]:
    """An enum is chosen by its values if those are texts, and otherwise by its names."""
    if all(typing.get_origin(one) is typing.Literal for one in options):
        return {value: value for one in options for value in typing.get_args(one)}
    if len(options) > 1 or not isinstance(options[0], enum.EnumType):
        return {}
    members: list[enum.Enum] = list(options[0])
    are_texts = all(type(one.value) is str for one in members)
    return {one.value if are_texts else one.name: one for one in members}


def _help(docstring: str, name: str) -> str:
    """The first line about it in a Google or Sphinx docstring."""
    found = re.search(rf"^(?:[ ]+|:param (?:\w+ )?){name}(?: \(.*?\))?: +(.+)", docstring, re.M)
    return found[1] if found else ""
