"""Copies of values that LangGraph's serializer would change.

It turns tuples into lists, drops the classes of containers, and makes dataclasses through their
constructors again. A graph that is resumed after a kill must find its state as an undisturbed one has it.
"""

from __future__ import annotations

import contextlib
import io
import pickle
from typing import Any, Final

from langchain_core.messages import BaseMessage
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.types import Send

from titan import local_classes
from titan.compat.agents import keep_released_name
from titan.compat.steps import adapters
from titan.errors import UserError

keep_released_name(globals())

_SCALARS: Final = frozenset((type(None), bool, int, float, str, bytes))


class ErrorText(str):
    """What LangGraph stores of a node's error, with the error itself. Checkpoints refer to it by name."""

    error = b""

    @classmethod
    def of(cls, error: BaseException) -> ErrorText:
        """Without the error if that cannot be stored or holds a secret."""
        text = cls(repr(error))
        with contextlib.suppress(UserError):  # outside a job, nothing is replayed
            text.error = adapters.dump_error(error) if isinstance(error, Exception) else b""
        return text

    @staticmethod
    def error_of(stored: Any) -> Exception | None:
        """None if only the text was kept."""
        has_error = isinstance(stored, ErrorText) and stored.error
        error = adapters.load_error(stored.error) if has_error else stored
        return error if isinstance(error, Exception) else None


def allows_pickle(serde: object) -> bool:
    """By default, LangGraph calls whatever a checkpoint names. Any other serializer is a choice."""
    return type(serde) is JsonPlusSerializer and serde._allowed_msgpack_modules is True


def exact_copy(value: Any) -> bytes:
    """A pickle; empty if none is needed or possible."""
    if isinstance(value, BaseException):
        value = ErrorText.of(value)
    return b"" if _survives(value) else pickled(value)


def pickled(value: Any) -> bytes:
    """Empty if that is not possible."""
    for pickler in pickle.Pickler, local_classes.Pickler:
        try:
            pickler(out := io.BytesIO(), protocol=5).dump(value)
            return out.getvalue()
        except Exception:  # noqa: S112 - each class refuses in its own way
            continue
    return b""


def _survives(value: Any) -> bool:
    left = [value]
    while left:
        if (kind := type(one := left.pop())) in _SCALARS:
            continue
        if kind in (list, set):
            left += one
        elif kind is dict and all(type(key) is str for key in one):
            left += one.values()
        elif kind is Send:
            left.append(one.arg)
        elif issubclass(kind, BaseMessage) and kind.__module__.startswith("langchain_core."):
            left += vars(one).values()
        else:
            return False
    return True
