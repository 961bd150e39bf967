"""The beginning of a step's input, result and messages, as text for people.

Everyone who can view the run reads it. So it shows only data: other objects appear as their class,
because a `repr` may contain credentials.
"""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import enum
import json
import re
import uuid
from collections.abc import (
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from pathlib import PurePath
from typing import Any, Final

from titan.api.steps import StepMessage, size_of_messages
from titan.limits import (
    NAME_CHARS_MAX,
    STEP_MESSAGE_BYTES_MAX,
    STEP_MESSAGES_BYTES_MAX,
    STEP_PREVIEW_BYTES_MAX,
)
from titan.sdk.task.context import ToolCall

Mask = Callable[[str], str]

_SENSITIVE: Final = re.compile(
    r"(secret|passw(or)?d|token|(api|access|private|secret)[-_]?key|authorization|credentials?|cookie)$",
    re.IGNORECASE,
)
_PRINTABLE: Final = (
    datetime.date,
    datetime.timedelta,
    decimal.Decimal,
    enum.Enum,
    uuid.UUID,
    PurePath,
)
_DEPTH_MAX: Final = 12
_CUT: Final = "…"


def preview_of_call(
    args: Sequence[Any], kwargs: Mapping[str, Any], *, names: Sequence[str], mask: Mask
) -> str:
    """The arguments as they would be written. `names`: those of the positional parameters."""
    given = [
        ("", "***" if n < len(names) and _SENSITIVE.search(names[n]) else one)
        for n, one in enumerate(args)
    ]
    return _text(_entries([*given, *kwargs.items()], "=", mask, 0), mask)


def preview_of_value(value: Any, *, mask: Mask) -> str:
    """The value as it would be written."""
    return _text(_pieces(value, mask, 0), mask)


def preview_of_messages(
    added: Sequence[tuple[str, object, str | ToolCall]], *, mask: Mask
) -> tuple[StepMessage, ...]:
    """Return the latest messages that fit into a step's record, after a count of any others."""
    kept: list[StepMessage] = []
    room = STEP_MESSAGES_BYTES_MAX - size_of_messages((_omitted(len(added)),))
    for role, content, name in reversed(added):
        if role == "tool_call" and isinstance(content, dict):
            pieces = _entries(content.items(), "=", mask, 0)
        else:
            pieces = iter([content]) if isinstance(content, str) else _pieces(content, mask, 0)
        text = _text(pieces, mask, STEP_MESSAGE_BYTES_MAX)
        message = StepMessage(role, text, _text(_label(name, mask), mask, NAME_CHARS_MAX))
        if (room := room - size_of_messages((message,))) < 0:
            return _omitted(len(added) - len(kept)), *reversed(kept)
        kept.append(message)
    return tuple(reversed(kept))


def _label(name: str | ToolCall, mask: Mask) -> Iterator[str]:
    if isinstance(name, str):
        yield name
        return
    yield f"{name.name}("
    if isinstance(given := name.arguments, dict):
        yield from _entries(given.items(), "=", mask, 0)
    else:
        yield from [given] if isinstance(given, str) else _pieces(given, mask, 0)
    yield ")"


def _omitted(count: int) -> StepMessage:
    return StepMessage("omitted", f"{count} earlier message(s) of this step")


def _text(pieces: Iterator[str], mask: Mask, bytes_max: int = STEP_PREVIEW_BYTES_MAX) -> str:
    """Reads only as many pieces as fit. Each is masked before it is cut."""
    data = b""
    try:
        for piece in pieces:
            data += mask(piece).encode(errors="replace")
            if len(data) > bytes_max:
                break
        else:
            return data.decode()
    except Exception:  # noqa: S110 - proxies and lazy objects raise anything; the step still counts
        pass
    return data[: bytes_max - len(_CUT.encode())].decode(errors="ignore") + _CUT


def _pieces(value: Any, mask: Mask, depth: int) -> Iterator[str]:
    kind = type(value)
    if isinstance(value, str):
        yield json.dumps(mask(value)[:STEP_MESSAGE_BYTES_MAX], ensure_ascii=False)
    elif value is None or isinstance(value, (int, float, *_PRINTABLE)):
        yield str(value)
    elif isinstance(value, bytes | bytearray):
        yield f"<{len(value)} bytes>"
    elif depth >= _DEPTH_MAX:
        yield _CUT
    elif isinstance(value, dict):
        yield "{"
        yield from _entries(value.items(), ": ", mask, depth + 1)
        yield "}"
    elif (fields := _field_names(value)) is not None:
        yield f"{kind.__name__}("
        named = ((name, getattr(value, name)) for name in fields if not name.startswith("_"))
        yield from _entries((pair for pair in named if pair[1] is not None), "=", mask, depth + 1)
        yield ")"
    elif isinstance(value, list | tuple | set | frozenset):
        yield "["
        yield from _entries((("", one) for one in value), "", mask, depth + 1)
        yield "]"
    else:
        yield f"<{kind.__name__}>"


def _entries(pairs: Iterable[tuple[Any, Any]], sign: str, mask: Mask, depth: int) -> Iterator[str]:
    for place, (name, value) in enumerate(pairs):
        yield ", " if place else ""
        if sign == ": ":
            yield from _pieces(name, mask, depth)
            yield sign
        elif name:
            yield name + sign
        is_sensitive = isinstance(name, str) and _SENSITIVE.search(name)
        yield from _pieces("***" if is_sensitive else value, mask, depth)


def _field_names(value: Any) -> Iterable[str] | None:
    """Of data classes, pydantic models, msgspec structs and named tuples; `repr=False` hides one."""
    kind = type(value)
    if dataclasses.is_dataclass(kind):
        return [one.name for one in dataclasses.fields(kind) if one.repr]
    if isinstance(fields := getattr(kind, "model_fields", None), dict):
        return [name for name, one in fields.items() if one.repr]
    return getattr(kind, "__struct_fields__", getattr(kind, "_fields", None))
