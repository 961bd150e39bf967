"""Outputs, parameters and elements as expressions see them: a number, and the text that was typed.

`echo 3.10 > $TITAN_OUTPUT` puts out something that is greater than 3, equal to `"3.10"`, and reaches a text
parameter as `3.10`. Numbers of JSON are kinds of `int` and `float` that know their text; text that spells
a number is a kind of `str` that is its number beside numbers. They live in expressions alone: what leaves
one is made plain (`settled`, `to_json`). The state machine uses them from version 3 of the cluster on, so
every answer is the same on every master.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from titan.spec import scalars
from titan.spec.json_text import STRING, as_json, decode_json
from titan.spec.version_gates import Since

_STRING_OR_NO_NUMBER: Final = re.compile(STRING + rb"|-?Infinity|NaN", re.DOTALL)


class TypedInt(int):
    """A whole number that is also equal to its text."""

    @property
    def text(self) -> str:
        """As it is written."""
        return int.__repr__(self)

    def __str__(self) -> str:
        return self.text

    def __eq__(self, other: object) -> bool:
        return self.text == other if type(other) is str else int(self) == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = int.__hash__


class TypedFloat(float):
    """A fraction that remembers how it was typed, and is also equal to that text."""

    text: str

    def __new__(cls, text: str) -> TypedFloat:
        """`text` is a number in JSON."""
        made = super().__new__(cls, text)
        made.text = text
        return made

    def __str__(self) -> str:
        return self.text

    __repr__ = __str__

    def __eq__(self, other: object) -> bool:
        return self.text == other if type(other) is str else float(self) == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = float.__hash__


class TypedText(str):
    """A text that is its number beside numbers, when it spells one."""

    __slots__ = ()

    @property
    def number(self) -> int | float | None:
        """What it spells."""
        return scalars.number_of(self)

    @property
    def fraction(self) -> float | None:
        """The same for fractions alone: `007` and `2024` are text among texts, `0.50` is a number."""
        found = self.number
        return found if isinstance(found, float) else None

    def __eq__(self, other: object) -> bool:
        if isinstance(other, int | float) and not isinstance(other, bool):
            return self.number == other
        if isinstance(other, TypedText) and self.fraction is not None:
            return str(self) == str(other) or self.fraction == other.number
        # With the line end of `echo`, as outputs were before this version.
        return isinstance(other, str) and str(other) in (str(self), f"{self}\n")

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = str.__hash__


Typed = TypedInt | TypedFloat


def typed(value: Any) -> Any:
    """A parameter as expressions see it."""
    if isinstance(value, bool) or value is None:
        return value
    if isinstance(value, int):
        return TypedInt(value)
    return TypedFloat(repr(value)) if isinstance(value, float) else TypedText(value)


def typed_output(output: bytes) -> Any:
    """What an output says: its JSON, else its text without the line end that `echo` puts behind it."""
    if not output:
        return None
    try:
        return typed_json(output)
    except ValueError:
        return TypedText(_trimmed(output))


def _trimmed(output: bytes) -> str:
    return output.decode(errors="replace").removesuffix("\n").removesuffix("\r")


def typed_json(data: bytes) -> Any:
    """The value, in which Python's `NaN` is a number as well. Raises `ValueError`."""
    plain = _STRING_OR_NO_NUMBER.sub(lambda found: found[0] if found[0][:1] == b'"' else b"0", data)
    decode_json(plain)  # the judge of what is JSON, the same everywhere
    return json.loads(data, parse_int=_int, parse_float=_float, strict=False)


def _int(text: str) -> Any:
    number = scalars.meaning(text)
    return (
        TypedInt(number) if isinstance(number, int) else TypedText(text)
    )  # `-0`, or beyond 64 bits


def _float(text: str) -> Any:
    return TypedText(text) if scalars.number_of(text) is None else TypedFloat(text)


def output_json(output: bytes, *, version: int) -> bytes:
    """An output as a `foreach` job or a sub-run collects it, at that cluster version.

    JSON stays as it is, with null for `NaN`. Other text becomes the string that `typed_output` reads.
    """
    if version < Since.TYPED_VALUES:
        return as_json(output)
    try:
        decode_json(output)
    except ValueError:
        pass
    else:
        return output.strip()
    try:
        return to_json(typed_json(output))
    except ValueError:
        return to_json(_trimmed(output)) if version >= Since.TRIMMED_OUTPUTS else as_json(output)


def settled(value: Any) -> Any:
    """A single value for a parameter: a number when it is written so again, else the text."""
    if isinstance(value, Typed):
        return scalars.meaning(value.text)
    return str(value) if isinstance(value, TypedText) else value


def plain_data(value: Any) -> Any:
    """The same for all that is in lists and mappings."""
    if isinstance(value, Mapping):
        return {str(key): plain_data(one) for key, one in value.items()}
    return [plain_data(one) for one in value] if isinstance(value, list) else settled(value)


def to_json(value: Any) -> bytes:
    """The JSON of a value, with numbers as they were typed."""
    return msgspec.json.encode(_encodable(value))


def _encodable(value: Any) -> Any:
    if isinstance(value, Typed):
        return msgspec.Raw(value.text.encode())
    if isinstance(value, TypedText):
        return str(value)
    if isinstance(value, Mapping):
        return {str(key): _encodable(one) for key, one in value.items()}
    return [_encodable(one) for one in value] if isinstance(value, list) else value
