"""Asks each object for its state once per call, as a process pool does, and gives paths one form.

Arguments are pickled again to split them into blobs or to add globals, and `__getstate__` can have an
effect, such as advancing a counter.
"""

from __future__ import annotations

import copyreg
from contextvars import ContextVar
from pathlib import PosixPath, PurePosixPath
from types import FunctionType
from typing import Any, Final

# By `id`, each with its object so that the `id` is not reused.
of_call: Final = ContextVar[dict[int, tuple[object, Any]] | None]("reductions", default=None)
_ITERATORS: Final = (3, 4)  # the positions of a list's and a dictionary's items


def once(value: Any) -> Any:
    """For `Pickler.reducer_override`."""
    kind = type(value)
    if type(getattr(kind, "__getstate__", None)) is not FunctionType or issubclass(kind, type):
        return NotImplemented
    if (known := of_call.get()) is None or kind in copyreg.dispatch_table:
        return NotImplemented
    if id(value) not in known:
        known[id(value)] = value, _with_items_as(list, value.__reduce_ex__(5))
    return _with_items_as(iter, known[id(value)][1])


def of_path(value: Any) -> Any:
    """Reduce equal paths alike. From Python 3.13, their own pickle holds the texts that were joined."""
    is_path = type(value) is PosixPath or type(value) is PurePosixPath
    return (type(value), value.parts) if is_path else None


def _with_items_as(form: Any, reduced: Any) -> Any:
    if type(reduced) is not tuple or not any(one is not None for one in reduced[3:5]):
        return reduced
    parts = enumerate(reduced)
    return tuple(form(one) if at in _ITERATORS and one is not None else one for at, one in parts)
