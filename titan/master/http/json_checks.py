"""Finds where a JSON value differs from the schema of a task's parameter.

The task's process has the last word, so this checks only what is cheap and certain. It runs no user's
patterns, and gives up on a large value.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from titan.limits import CHECKED_VALUES_MAX, NAME_CHARS_MAX
from titan.spec.task_signature import REF, Schema, why_not_format
from titan.spec.values import kind_of

_TYPES: Final[dict[str, tuple[type, ...]]] = {
    "object": (dict,),
    "array": (list,),
    "string": (str,),
    "integer": (int, float),
    "number": (int, float),
    "boolean": (bool,),
    "null": (type(None),),
}
_BOUNDS: Final = {
    "minimum": (operator.ge, "at least"),
    "maximum": (operator.le, "at most"),
    "exclusiveMinimum": (operator.gt, "greater than"),
    "exclusiveMaximum": (operator.lt, "less than"),
}
_SIZED: Final[dict[type, str]] = {list: "Items", str: "Length"}


def emptied(value: Any) -> Any:
    """Return an empty list or object for one that was too large to decode, and any other value as it is."""
    if type(value) is not msgspec.Raw:
        return value
    return [] if memoryview(value)[0] == ord("[") else {}


class SchemaCheck:
    """`is_lax`: Pydantic reads the value, and converts between text, numbers and Booleans."""

    def __init__(self, components: dict[str, Schema], *, is_lax: bool) -> None:
        self._known = {REF.format(name=name): one for name, one in components.items()}
        self._is_lax, self._steps = is_lax, 0

    def first_problem(self, value: Any, schema: Schema, place: str) -> str:
        """Return "" if there is none."""
        try:
            return next(self._problems(value, schema, place), "")
        except (
            TypeError,
            AttributeError,
            RecursionError,
        ):  # Users' classes write their own schemas.
            return ""

    def _problems(self, value: Any, schema: Schema, place: str) -> Iterator[str]:
        self._steps += 1
        if self._steps > CHECKED_VALUES_MAX:
            return
        schema = self._known.get(schema.get("$ref", ""), schema)
        if options := schema.get("anyOf") or schema.get("oneOf"):
            fitting = [one for one in options if self._has_type(emptied(value), one)] or options
            if all(found := [self.first_problem(value, one, place) for one in fitting]):
                yield found[0]
        elif not self._has_type(emptied(value), schema):
            yield f"{place} must be a JSON {schema['type']}, not {kind_of(emptied(value))}"
        elif type(value) is msgspec.Raw:
            return
        elif why := self._why_not_itself(value, schema):
            yield f"{place} {why}"
        elif isinstance(value, dict):
            yield from self._of_fields(value, schema, place)
        elif isinstance(value, list):
            first, rest = schema.get("prefixItems", ()), schema.get("items") or {}
            for at, one in enumerate(value[:CHECKED_VALUES_MAX]):
                own = first[at] if at < len(first) else rest
                yield from self._problems(one, own, f"{place}[{at}]")

    def _has_type(self, value: Any, schema: Schema) -> bool:
        kind = self._known.get(schema.get("$ref", ""), schema).get("type")
        if kind not in _TYPES or type(value) in _TYPES[kind]:
            return True
        is_scalar = isinstance(value, str | int | float) and kind not in ("object", "array", "null")
        is_word = type(value) is str and kind != "boolean" and not any(map(str.isdigit, value[:99]))
        return self._is_lax and is_scalar and not is_word

    def _why_not_itself(self, value: Any, schema: Schema) -> str:
        choices = [schema["const"]] if "const" in schema else schema.get("enum", [value])
        if value not in choices and not (self._is_lax and str(value) in map(str, choices)):
            return f"must be one of {', '.join(map(str, choices))}"
        for key, (holds, words) in _BOUNDS.items():
            if key in schema and type(value) in (int, float) and not holds(value, schema[key]):
                return f"must be {words} {schema[key]}"
        if (size := _SIZED.get(type(value))) and not (self._is_lax and type(value) is str):
            least, most = schema.get(f"min{size}", 0), schema.get(f"max{size}", len(value))
            if not least <= len(value) <= most:
                words = f"at least {least}" if len(value) < least else f"at most {most}"
                return f"must have a length of {words}"
        is_checked = type(value) is str and not self._is_lax
        return why_not_format(value, schema.get("format", "")) if is_checked else ""

    def _of_fields(self, value: dict[str, Any], schema: Schema, place: str) -> Iterator[str]:
        required = schema.get("required", ())
        yield from (f"{place}.{name} is required" for name in required if name not in value)
        for name, one in value.items():
            inner = f"{place}.{name[:NAME_CHARS_MAX]}"
            own = schema.get("properties", {}).get(name, schema.get("additionalProperties"))
            if own is False:
                yield f"{inner} is unknown"
            elif isinstance(own, dict):
                yield from self._problems(one, own, inner)
