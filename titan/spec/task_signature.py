"""What the masters know of a saved task's signature beyond its parameters, without importing it."""

from __future__ import annotations

from typing import Any, Final

import msgspec

REF: Final = "#/components/schemas/{name}"
Schema = dict[str, Any]


class TaskSignature(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """JSON schemas, which refer to `components` by `REF`. An empty one allows any value."""

    structured: dict[str, Schema] = {}  # the parameters that a run has as JSON text
    result: Schema = {}
    components: dict[str, Schema] = {}


def read_signature(data: bytes) -> TaskSignature:
    """Return an empty one for a task that an earlier release has saved, or for invalid data."""
    try:
        return msgspec.json.decode(data, type=TaskSignature)
    except (ValueError, msgspec.DecodeError, RecursionError):
        return TaskSignature()
