"""Publishes what a step, tool or node has written to the checkpoint folder, before it is recorded.

A replay cannot write it again, because the retry may have been given newer contents.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

from titan.errors import TitanError
from titan.files.fileset import Look, look_at
from titan.sdk.task.context import current

PLACE: Final = "<unpublished>"
WARNING: Final = (
    "the checkpoint may lack the files of a replayed step, tool or node, which could not publish "
    "them when it ended; write the checkpoint from one place at a time"
)
_TRIES: Final = 3  # concurrent code may change the files meanwhile


class Checkpoint:
    """Of one attempt. A function call that shares its process has none."""

    def __init__(self) -> None:
        self._folder = os.environ.get("TITAN_CHECKPOINT_DIR", "")
        self._published: Look | None = None

    def look(self) -> Look | None:
        """None if it cannot be read."""
        with contextlib.suppress(OSError):
            is_empty = not (self._folder and os.listdir(self._folder))  # noqa: PTH208 - speed
            now = {} if is_empty else look_at(Path(self._folder))
            if now != self._published:  # which the worker may have replaced since
                self._published = None
            return now
        return None

    def publish_changes(self, before: Look | None) -> bool:
        """Returns whether that has worked. If not, the worker usually does it some seconds later."""
        for _ in range(_TRIES):
            if (now := self.look()) == before or (now is not None and now == self._published):
                return True
            with contextlib.suppress(TitanError, OSError):
                current().checkpoint()
                self._published = now
                return True
        return False
