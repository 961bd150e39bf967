"""Finds the blobs that a command or an attempt refers to."""

from __future__ import annotations

import functools
import typing
from collections.abc import Iterator
from typing import Any

import msgspec

from titan.ids import Digest
from titan.spec.versions import structs_in


def digests_in(value: object) -> Iterator[Digest]:
    """Yield the values of all fields typed `Digest`, at any depth."""
    if isinstance(value, msgspec.Struct):
        for name in _fields(type(value)):
            if held := getattr(value, name):
                yield from digests_in(held)
    elif isinstance(value, dict | tuple | list):
        for one in value.values() if isinstance(value, dict) else value:
            yield from digests_in(one)
    elif isinstance(value, str):
        yield Digest(value)


@functools.cache
def _fields(kind: type[msgspec.Struct]) -> tuple[str, ...]:
    fields = msgspec.structs.fields(kind)
    return tuple(one.name for one in fields if _has_digest(one.type) or any(structs_in(one.type)))


def _has_digest(hint: Any) -> bool:
    return hint is Digest or any(map(_has_digest, typing.get_args(hint)))
