"""JSON of job outputs and signal payloads: writing and reading it."""

from __future__ import annotations

import json
import math
from typing import Any

from titan.ids import Digest, is_digest


def json_bytes(value: Any, *, what: str) -> bytes:
    """The JSON of a value. Raises `TypeError` that names what cannot be that."""
    try:
        text = json.dumps(value, ensure_ascii=False, separators=(",", ":"), allow_nan=False)
    except (TypeError, ValueError) as error:
        raise TypeError(f"{what} must be JSON-serializable: {error}") from None
    return text.encode("utf-8", "surrogatepass")


def plain_value(data: bytes) -> Any:
    """What JSON says; else the text, else the bytes. A fraction alone prints as it was put out: `3.10`."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return data
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        return text
    typed = text.strip()
    if not isinstance(value, float) or repr(value) == typed or not typed[-1].isdigit():
        return value
    from titan.spec.typed_values import TypedFloat

    return typed if math.isinf(value) else TypedFloat(typed)  # 1234e567 may be a commit


def blob_of(output: bytes) -> Digest:
    """The blob that an output only refers to; "" when it is the output itself."""
    if not output.startswith(b'{"$blob":'):
        return Digest("")
    value = plain_value(output)
    if (
        isinstance(value, dict)
        and list(value) == ["$blob", "size"]
        and is_digest(str(value["$blob"]))
    ):
        return Digest(value["$blob"])
    return Digest("")
