"""Digests of a graph's inputs, without what differs between attempts: addresses and the IDs of messages."""

from __future__ import annotations

import dataclasses
import hashlib
from collections.abc import Mapping
from typing import Any, Final

from langchain_core.messages import BaseMessage

from titan.compat.steps import adapters

_DIGEST_CHARS: Final = 32


def digest_of(value: Any) -> str:
    """Equal for equal values, also after they were stored in a checkpoint."""
    return hashlib.sha256(text_of(value).encode(errors="replace")).hexdigest()[:_DIGEST_CHARS]


def text_of(value: Any) -> str:
    """What its digest is made of."""
    try:
        return adapters.labelled(repr(_plain(value)))
    except RecursionError:  # it contains itself
        return type(value).__name__


def _plain(value: Any) -> Any:
    if isinstance(value, Mapping):
        return sorted((repr(key), _plain(one)) for key, one in value.items())
    if isinstance(value, list | tuple):
        return [_plain(one) for one in value]
    if isinstance(value, set | frozenset):
        return sorted(repr(_plain(one)) for one in value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return _plain({one.name: getattr(value, one.name) for one in dataclasses.fields(value)})
    if hasattr(type(value), "__pydantic_fields__"):
        return _plain(dict(value) | ({"id": None} if isinstance(value, BaseMessage) else {}))
    text = repr(value)
    return text if isinstance(value, str) or " at 0x" not in text else type(value).__name__
