"""The state of file objects and shelves that no named file holds, and that a replay therefore lacks."""

from __future__ import annotations

import contextlib
import io
import sys
import zlib
from itertools import islice
from typing import Any, Final, NamedTuple

from titan.limits import OUTSIDE_ITEMS_MAX

_MODULES: Final = frozenset(("shelve", "csv", "_csv", "_io", "gzip", "tempfile"))


class OpenState(NamedTuple):
    """`holds_data`: more than a position is lost with it."""

    mark: object
    holds_data: bool


def open_state(value: Any) -> OpenState | None:
    """None for any other object."""
    if (kind := type(value)).__module__ not in _MODULES:
        return None
    with contextlib.suppress(Exception):  # it is closed, or belongs to another thread
        if issubclass(kind, getattr(sys.modules.get("shelve"), "Shelf", ())):
            keys = islice(value.dict.keys(), OUTSIDE_ITEMS_MAX)
            mark = len(value), sum(zlib.crc32(value.dict[one]) for one in keys)
            return OpenState(mark, holds_data=True)
        if kind.__module__ in ("csv", "_csv"):
            return OpenState(value.line_num, holds_data=False)
        if issubclass(kind, io.IOBase) and value.seekable():
            if not value.writable():
                return OpenState(_position(value), holds_data=False)
            if not isinstance(value.name, str | bytes) and value.name not in (1, 2):
                return OpenState(_position(value), holds_data=True)
    return None


def _position(file: io.IOBase) -> object:
    try:
        return file.tell()
    except OSError:  # a text file does not tell while it is iterated over
        return object()
