"""A function's result as every reader outside Python sees it: its JSON value, or a refusal.

The state machine uses this on bytes that any job can write. So it loads no class, library or time zone,
and all failures are one: which comes first may differ between masters.
"""

from __future__ import annotations

import contextlib
import datetime
import math
import re
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from titan.calls import values
from titan.spec.call_marks import PICKLED
from titan.spec.json_text import NESTING_MAX
from titan.spec.typed_values import (
    Typed,
    TypedFloat,
    TypedText,
    output_json,
    to_json,
    typed_json,
    typed_output,
)
from titan.spec.version_gates import Since

OPAQUE: Final = "$opaque"  # the only key of what stands for a result without a JSON value

_LISTS: Final = (values._TUPLE, values._SET, values._FROZENSET)
_TEXTS: Final = (values._PATH, values._DATETIME, values._DATE, values._TIME, values._UUID)
_DIGITS_MAX: Final = 640  # every configuration of Python converts so many
_FALSE_PICKLE: Final = re.compile(
    rb"""\x80[\x04\x05] (?:\x95.{8})?        # the protocol and the frame
    (?: \x89 | K\0 | G[\0\x80]\0{7}          # False, 0 and 0.0
      | \x8c\0 | C\0 | \x96\0{8}             # an empty str, bytes and bytearray
      | \) | \] | \} | \x8f | \(\x91         # an empty tuple, list, dict, set and frozenset
    ) \x94? \.""",
    re.DOTALL | re.VERBOSE,
)
_ENDS_WITH_CALL: Final = (b"\x94R\x94.", b")R\x94.")  # arguments, REDUCE, MEMOIZE and STOP


class NoJson(ValueError):
    """The result is pickled, or holds something that JSON cannot express."""


def why_no_json(job: str) -> str:
    """The refusal of every reader."""
    return (
        f"the output of '{job}' has no JSON value: it is pickled, or holds bytes, an array or "
        "another object that only Python can read"
    )


def is_encoded(output: bytes) -> bool:
    """Whether it is a function's result in another form than JSON."""
    return output.startswith((values._PACKED, PICKLED))


def pickled_truth(output: bytes) -> bool | None:
    """Return whether a pickled result counts as true, without loading it.

    Returns None for other outputs, and for a value that only a call can rebuild, such as a NumPy scalar.
    """
    if not output.startswith(PICKLED) or output.endswith(_ENDS_WITH_CALL):
        return None
    return _FALSE_PICKLE.fullmatch(output, len(PICKLED)) is None


def plain_of(output: bytes) -> Any:
    """The JSON value of an encoded result. Raises `NoJson`."""
    if not output.startswith(values._PACKED):
        raise NoJson
    try:
        return _plain(_unpacked(output[len(values._PACKED) :]), 0)
    except (ValueError, TypeError, OverflowError, RecursionError, msgspec.MsgspecError):
        raise NoJson from None


def expression_value(output: bytes, *, job: str) -> Any:
    """Any output as expressions see it. Check it with `opaque_parts`."""
    if not is_encoded(output):
        return typed_output(output)
    try:
        return _typed(plain_of(output), job)
    except NoJson:
        return {OPAQUE: job}


def collected_json(output: bytes, *, job: str, version: int, rules: int) -> bytes:
    """Any output as a `foreach` job or a sub-run collects it."""
    if version >= Since.PLAIN_OUTPUTS and is_encoded(output):
        return to_json(expression_value(output, job=job))
    return output_json(output, version=rules)


def item_json(output: bytes, *, job: str) -> bytes:
    """An instance's output in a list that is too large for the state, and which its reader collects."""
    version = Since.LARGE_FAN_OUTS
    return collected_json(output, job=job, version=version, rules=version) if output else b"null"


def opaque_parts(output: bytes, value: Any) -> Iterator[tuple[tuple[str, ...], str]]:
    """The keys to each result in the output's value that has no JSON value, and the job that made it."""
    if is_encoded(output) or OPAQUE.encode() in output:
        yield from _opaque(value, ())


def _opaque(value: Any, keys: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], str]]:
    if isinstance(value, list):
        for one in value:
            yield from _opaque(one, (*keys, ""))
    elif isinstance(value, dict):
        if len(value) == 1 and isinstance(job := value.get(OPAQUE), str):
            yield keys, job
        for key, one in value.items():
            yield from _opaque(one, (*keys, key))


def _typed(value: Any, job: str) -> Any:
    if isinstance(value, TypedText):
        return _decimal(value, job)
    if isinstance(value, list):
        return [_typed(one, job) for one in value]
    if isinstance(value, dict):
        return {key: _typed(one, job) for key, one in value.items()}
    is_number = type(value) is int or (type(value) is float and math.isfinite(value))
    return typed_json(msgspec.json.encode(value)) if is_number else value


def _decimal(text: str, job: str) -> Any:
    """A number, so that it stays one in what is collected. As text, 9 would be greater than 10."""
    with contextlib.suppress(ValueError):
        number = TypedFloat(text) if text == "-0" else typed_json(text.encode())
        if isinstance(number, Typed):
            return number
    return {OPAQUE: job}


def _unpacked(data: bytes) -> Any:
    """Extensions stay packed. A repeated key could hide nesting that only some masters can decode."""
    value = msgspec.msgpack.decode(data)
    is_container = isinstance(value, msgspec.msgpack.Ext) and value.code == values._CONTAINER
    if not is_container and msgspec.msgpack.encode(value) != data:
        raise NoJson
    return value


def _plain(value: Any, depth: int) -> Any:
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, msgspec.msgpack.Ext):
        return _extension(value.code, bytes(value.data), depth)
    if depth >= NESTING_MAX:
        raise NoJson
    if isinstance(value, list):
        return [_plain(one, depth + 1) for one in value]
    if isinstance(value, dict):
        return _mapping([(_plain(key, depth + 1), _plain(one, depth + 1))
                         for key, one in value.items()])  # fmt: skip
    raise NoJson


def _mapping(pairs: list[Any]) -> dict[str, Any]:
    found = {_key(key): one for key, one in pairs}
    if len(found) < len(pairs):
        raise NoJson
    return found


def _key(key: Any) -> str:
    if isinstance(key, list | dict) or (isinstance(key, float) and not math.isfinite(key)):
        raise NoJson
    return str(key) if isinstance(key, str) else msgspec.json.encode(key).decode()


def _extension(code: int, body: bytes, depth: int) -> Any:
    if code in _TEXTS:
        return body.decode()
    if code == values._DECIMAL:
        return TypedText(body.decode())  # see `_decimal`
    if code == values._INT and len(body) <= _DIGITS_MAX:
        return int(body)
    if code == values._CONTAINER and not depth:  # for notes; arrays fail where they are used
        end = len(body) - values._LENGTH_BYTES
        match _unpacked(body[end - int.from_bytes(body[end:], "big") : end]):
            case [bytes(packed), []]:
                inner = _unpacked(packed)
                if getattr(inner, "code", None) != values._CONTAINER:
                    return _plain(inner, depth)
        raise NoJson
    if code not in (*_LISTS, values._PAIRS, values._DELTA, values._ZONED):
        raise NoJson
    if not isinstance(parts := _unpacked(body), list):
        raise NoJson
    match code, _plain(parts, depth):
        case values._DELTA, [int(days), int(seconds), int(micros)]:
            return msgspec.to_builtins(datetime.timedelta(days, seconds, micros))
        case values._ZONED, [str(text), str(zone), 0]:
            return f"{text}+00:00" if zone == "UTC" else f"{text}[{zone}]"
        case values._PAIRS, pairs:
            return _mapping(pairs)
        case _, items if code in _LISTS:
            return items
    raise NoJson
