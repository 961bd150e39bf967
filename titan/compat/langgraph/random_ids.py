"""A retry draws the same UUID again where an earlier attempt has given it to a graph, as for its thread.

Only the job's own code in its main line is affected: concurrent code could draw them in another order.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
import uuid
from collections import Counter
from types import FrameType
from typing import Any, Final

from langchain_core.utils import uuid as langchain_uuid

from titan.common.singletons import singleton
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.agents.object_changes import is_library
from titan.compat.langgraph.input_digests import text_of
from titan.compat.steps import adapters
from titan.errors import TitanError

_BEGINNING: Final = re.compile(r"[0-9a-f]{8}")  # programs often shorten an ID
_UNUSED_MAX: Final = 10_000
_UUID7: Final = vars(langchain_uuid)["_uuid_utils_uuid7"]


class _Draws:
    """Those of one attempt, by their place in the code and their number there."""

    def __init__(self) -> None:
        self.notes = AttemptNotes("graph IDs", "")
        self.earlier = {place: one for note in self.notes.every() for place, one in note.items()}
        self.counts = Counter[str]()
        self.unused: dict[str, dict[str, bytes]] = {}  # by their beginning

    def draw(self, code: str, new: bytes) -> bytes:
        self.counts[code] += 1
        if (place := f"{code} {self.counts[code]}") in self.earlier:
            return bytes(self.earlier[place])
        if self.counts[code] <= _UNUSED_MAX:
            self.unused.setdefault(new[:4].hex(), {})[place] = new
        return new


@singleton
def _draws_of(_attempt: str | None) -> list[_Draws]:
    """Empty until its first draw."""
    return []


def _drawn(new: bytes, caller: FrameType | None) -> bytes:
    attempt = os.environ.get("TITAN_ATTEMPT")
    if not (attempt and caller) or is_library(module := str(caller.f_globals.get("__name__"))):
        return new
    with contextlib.suppress(TitanError):  # a graph call with the new ID is then refused
        if adapters.is_in_main_line():
            if not (found := _draws_of(attempt)):
                found.append(_Draws())
            file = caller.f_code.co_filename.rpartition("/")[2]  # a job can run several scripts
            return found[0].draw(f"{module} {file} {caller.f_lineno}", new)
    return new


def record(given: object) -> None:
    """Before this is stored, as a call's input or a node's update."""
    for draws in _draws_of(os.environ.get("TITAN_ATTEMPT")):
        used: dict[str, bytes] = {}
        for beginning in _BEGINNING.findall(text_of(given)) if draws.unused else ():
            used |= draws.unused.pop(beginning, {})
        if used:
            draws.notes.write(used)


def is_drawn(thread: str) -> bool:
    """Whether this retry has got its ID from an earlier attempt."""
    found = _draws_of(os.environ.get("TITAN_ATTEMPT"))
    return any(one[:4].hex() in thread for draws in found for one in draws.earlier.values())


class _Os:
    """What the module `uuid` sees as `os`. The program may have imported `uuid4` by name already."""

    def __getattr__(self, name: str) -> Any:
        return getattr(os, name)

    @staticmethod
    def urandom(size: int) -> bytes:
        new, frame = os.urandom(size), sys._getframe(1)
        return _drawn(new, frame.f_back) if frame.f_code.co_name == "uuid4" else new


def install() -> None:
    """On import, since programs draw their IDs before they call `durable`."""
    vars(uuid).update(os=_Os())

    def uuid7(**time: int) -> uuid.UUID:
        return uuid.UUID(bytes=_drawn(_UUID7(**time).bytes, sys._getframe(1).f_back))

    vars(langchain_uuid).update(_uuid_utils_uuid7=uuid7)


def uninstall() -> None:
    """Undo `install`."""
    vars(uuid).update(os=os)
    vars(langchain_uuid).update(_uuid_utils_uuid7=_UUID7)
