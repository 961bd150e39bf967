"""JSON that others send, as the types that an endpoint takes.

More forgiving than a decoder in what means the same (a byte order mark, 1000.0 for 1000), and stricter in
what does not: of a name that is there twice one value would be lost.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from titan.errors import UserError
from titan.files.text_files import NotText, text_of

_INT_MIN, _INT_MAX = -(2**63), 2**64 - 1  # what travels between masters, and lies on disk
_EXACT_MAX: Final = 2**53  # above it a fraction may have been another whole number


def decode(raw: bytes, kind: Any) -> Any:
    """The body as a `kind`. Raises `UserError` that names the place."""
    try:
        raw = text_of(raw).encode() or b"{}"
        _refuse_repeats(raw)
        try:
            value = msgspec.json.decode(raw, type=kind)
        except msgspec.ValidationError:
            value = _with_whole_numbers(raw, kind)
    except (msgspec.DecodeError, NotText, UnicodeError, RecursionError) as error:
        raise UserError(f"body: {error}") from None
    check_range(value, where="body")
    return value


def check_range(value: Any, *, where: str) -> None:
    """Raise `UserError` for a whole number that nothing of Titan could keep."""
    place = next(_out_of_range(msgspec.to_builtins(value), "$"), "")
    if place:
        raise UserError(f"{where}: integers must fit in 64 bits - at `{place}`")


def _refuse_repeats(raw: bytes) -> None:
    def as_object(pairs: list[tuple[str, Any]]) -> None:
        names = set()
        for name, _ in pairs:
            if name in names:
                raise UserError(f"body: duplicate key {name[:100]!r}")
            names.add(name)

    try:
        json.loads(raw, object_pairs_hook=as_object)
    except ValueError:
        pass  # the decoder says it better


def _with_whole_numbers(raw: bytes, kind: Any) -> Any:
    """Some languages write every number with a fraction; JSON itself has one kind of number."""
    try:
        return msgspec.convert(_whole(msgspec.json.decode(raw)), kind, str_keys=True)
    except msgspec.ValidationError:
        return msgspec.json.decode(raw, type=kind)  # what is wrong with the body as it came


def _whole(value: Any) -> Any:
    if isinstance(value, float) and value.is_integer() and abs(value) <= _EXACT_MAX:
        return int(value)
    if isinstance(value, list):
        return [_whole(one) for one in value]
    if isinstance(value, dict):
        return {name: _whole(one) for name, one in value.items()}
    return value


def _out_of_range(value: Any, place: str) -> Iterator[str]:
    if isinstance(value, int):
        if not _INT_MIN <= value <= _INT_MAX:
            yield place
    elif isinstance(value, dict):
        for name, one in value.items():
            yield from _out_of_range(one, f"{place}.{name}")
    elif isinstance(value, list | tuple):
        for at, one in enumerate(value):
            yield from _out_of_range(one, f"{place}[{at}]")
