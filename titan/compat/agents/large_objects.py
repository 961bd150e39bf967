"""Digests of data that is too large to compare object by object, and of libraries' objects.

A change to such data is noticed, but cannot be made again.
"""

from __future__ import annotations

import contextlib
import hashlib
import pickle
import types
from collections import deque
from collections.abc import Sized
from itertools import islice
from typing import Any, Final

from titan.compat.agents.embedded_stores import stored_in
from titan.compat.agents.harmless import is_client
from titan.compat.agents.hidden_state import (
    Digest,
    array_checksum,
    database_in_memory,
    digest_of_client,
    is_bookkeeping,
    rows_changed_in_memory,
)
from titan.compat.agents.object_changes import attributes_of
from titan.limits import OUTSIDE_DIGESTED_BYTES_MAX, OUTSIDE_ITEMS_MAX

CONTAINERS: Final = (dict, list, set, tuple, deque)
_CHECKED_ITEMS_MAX: Final = 4_000_000  # of an array or table; of a larger one, every nth row
_OBJECT_BYTES: Final = 128  # what one digest costs beside its data
_REMEMBERED_MAX: Final = 1024
_TOO_LARGE: Final[set[object]] = set()  # no references: they would keep the data alive


class Digests:
    """Those of one view, which share a limit on their cost."""

    def __init__(self) -> None:
        self._room_bytes = OUTSIDE_DIGESTED_BYTES_MAX

    def of(self, value: Any) -> Digest:
        """As it is now."""
        if isinstance(value, (*CONTAINERS, bytearray)):
            return Digest(_top_of(value), self._pickled(value, key=(id(value), len(value))))
        with contextlib.suppress(Exception):  # a library may compute or refuse its length
            if isinstance(value, Sized) and hasattr(value, "shape"):
                return self._of_table(value)
        if (rows := database_in_memory(value) or rows_changed_in_memory(value)) is not None:
            return Digest(rows, b"")
        if callable(value) or is_bookkeeping(value):
            return Digest(None, b"")
        if (stored := stored_in(value)) is not None:
            return Digest(None, stored)
        if is_client(value, with_own=False):
            return digest_of_client(value)
        # A vector store's model cannot be pickled.
        attributes = {k: v for k, v in attributes_of(value).items() if k != "embedding_function"}
        tables = (one for one in attributes.values() if type(one) is dict)
        sizes = [len(one) for one in tables if len(one) > OUTSIDE_ITEMS_MAX]
        key = id(value), type(value)
        # Its own pickle may hold cached properties, but only that reaches the data of an extension.
        content = self._pickled(attributes, key=key) if attributes else None
        return Digest(sizes, content or self._pickled(value, key=key))

    def _of_table(self, table: Any) -> Digest:
        """Arrow's arrays are replaced, not changed."""
        shape, found = tuple(table.shape), list[object]()
        if type(table).__name__ == "memmap":
            return Digest(shape, b"")
        if str(type(table).__module__).partition(".")[0] not in ("numpy", "pandas"):
            return Digest(shape, None)
        every = 1 + table.size // _CHECKED_ITEMS_MAX
        has_columns = hasattr(type(table), "columns")
        for name, column in (
            islice(table.items(), OUTSIDE_ITEMS_MAX) if has_columns else [("", table)]
        ):
            data = getattr(column, "array", column)
            plain = getattr(data, "_ndarray", getattr(data, "_data", data))
            if hasattr(plain, "tobytes"):
                found.append((repr(name), array_checksum(plain[::every])))
            else:
                found.append((repr(name), id(getattr(data, "_pa_array", None))))
        return Digest(
            (shape, found), b"" if every == 1 and len(found) < OUTSIDE_ITEMS_MAX else None
        )

    def _pickled(self, value: object, *, key: object) -> bytes | None:
        self._room_bytes -= _OBJECT_BYTES
        if (room_bytes := self._room_bytes) < 0 or key in _TOO_LARGE:
            return None
        made = hashlib.sha256()

        def write(data: bytes) -> None:
            self._room_bytes -= len(data)
            if self._room_bytes < 0:
                raise OverflowError
            made.update(data)

        with contextlib.suppress(Exception):  # each class refuses in its own way
            pickle.Pickler(types.SimpleNamespace(write=write), protocol=4).dump(value)
            return made.digest()
        if self._room_bytes < 0 and len(_TOO_LARGE) < _REMEMBERED_MAX:
            _TOO_LARGE.add(key)
            self._room_bytes = room_bytes // 2  # smaller objects may follow
        return None


def _top_of(value: Any) -> object:
    with contextlib.suppress(RuntimeError):  # another thread is changing it
        items = value.values() if isinstance(value, dict) else value
        return len(value), [
            one if type(one) is int else id(one) for one in islice(items, OUTSIDE_ITEMS_MAX)
        ]
    return None
