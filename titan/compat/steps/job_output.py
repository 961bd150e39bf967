"""The output that a step, tool or node gives its job. That of a killed attempt is discarded."""

from __future__ import annotations

import contextlib
import os
import uuid
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from titan.compat.steps.journal import refuse
from titan.limits import STEP_FILES_BYTES_MAX
from titan.sdk.task.context import attempt_id, shared_by
from titan.sdk.task.files.changes import FileChange

PLACE: Final = "<output>"
_SET: Final = "set_output"  # in place of a path
_BYTES_MAX: Final = STEP_FILES_BYTES_MAX // 2  # the record holds files too


class JobOutput:
    """Of one attempt. A function call that shares its process has no such file."""

    def __init__(self, holds_secret: Callable[[bytes], object]) -> None:
        self._file, self._holds_secret = Path(os.environ.get("TITAN_OUTPUT", "")), holds_secret
        self.loss = ""  # why it lacks a change, until the job sets it anew

    def content(self) -> bytes:
        """Up to one byte more than can be recorded."""
        with contextlib.suppress(OSError):
            if self._file.is_file() and (size := self._file.stat().st_size):
                with self._file.open("rb") as file:
                    return file.read(min(size, _BYTES_MAX + 1))
        return b""

    def change(self, before: bytes, after: bytes, *, is_set: bool = False) -> FileChange:
        """Of an append, it has only the new part. `is_set`: through the SDK."""
        kept = before if after.startswith(before) else b""
        is_lost = len(after) > _BYTES_MAX or self._holds_secret(after)
        return FileChange(
            *(uuid.uuid4().hex, _SET * is_set, str(zlib.crc32(kept))),
            mode=0o644,
            content=b"" if is_lost else after[len(kept) :],
            offset=len(kept),
            loss="it is too large, or holds a secret" if is_lost else "",
            place=PLACE,
        )

    def repeat(self, change: FileChange) -> None:
        """Never fails, since the job may still set another output."""
        if not self._file.name:
            return
        kept, why = self.content()[: change.offset], change.loss
        is_overruled = change.path == _SET and shared_by(attempt_id(os.environ)).has_set_output
        if is_overruled or str(zlib.crc32(kept)) != change.before:
            why = "other code has set it too"
        if why:
            self.loss = why
            return
        self._file.write_bytes(kept + change.content)

    def finish(self) -> None:
        """Raises `Conflict` if the job would complete with another output."""
        if self.loss:
            refuse(
                f"the output that an earlier attempt has set cannot be restored: {self.loss}",
                hint="set it outside steps, tools and nodes, and start a new run",
            )
