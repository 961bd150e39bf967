"""Keeps only the newest version of a file once an attempt has used up its room for all versions.

A version is released only after the record of its successor is committed. Its own record then names
it as lost, so a replay that uses the file before it reaches the successor is refused.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from titan.api.steps import RecordStep
from titan.calls import pickles
from titan.ids import AttemptId, Digest
from titan.limits import JOB_STEP_FILES_BYTES_MAX
from titan.sdk.task.files.changes import FileChange

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster

RELEASED: Final = "only a later version of it was kept"


class NewestVersions:
    """The versions that one attempt has recorded in its spare room."""

    def __init__(self) -> None:
        self.room_bytes = JOB_STEP_FILES_BYTES_MAX
        self._uncommitted: set[str] = set()  # the IDs of changes
        self._kept: dict[tuple[str, str], dict[str, str]] = {}  # by file: step keys by change ID
        self._blobs: dict[str, Digest] = {}  # by step key

    def add(self, change: FileChange) -> None:
        """Charge a change to the spare room."""
        self.room_bytes -= len(change.content)
        self._uncommitted.add(change.id)

    def confirm(self, step: RecordStep, changes: Iterable[FileChange]) -> dict[str, set[str]]:
        """Note a committed step, and return the IDs of the changes that it supersedes, by step key."""
        superseded: dict[str, set[str]] = {}
        for change in changes:
            file = change.place, change.path
            if change.offset is None and not change.loss:
                for change_id, key in self._kept.pop(file, {}).items():
                    superseded.setdefault(key, set()).add(change_id)
            if change.id in self._uncommitted and change.content and step.blob:
                self._kept.setdefault(file, {})[change.id] = step.key
                self._blobs[step.key] = step.blob
            self._uncommitted.discard(change.id)
        return superseded

    async def release(self, cluster: Cluster, *, attempt: int, key: str, ids: set[str]) -> None:
        """Replace a step's record by one without the content of these changes."""
        old_blob = self._blobs[key]
        effects = pickles.load_result(await cluster.fetch(old_blob))
        files = [
            change._replace(content=b"", loss=RELEASED) if change.id in ids else change
            for change in effects.files
        ]
        data = pickles.dump_result(effects._replace(files=files))
        blob = Digest(hashlib.sha256(data).hexdigest())
        await cluster.put({blob: data})
        command = RecordStep(key=key, name="", work="", blob=blob, replaces=old_blob)
        await cluster.write(command, attempt=AttemptId(attempt))
        self._blobs[key] = blob
        self.room_bytes += sum(len(change.content) for change in effects.files if change.id in ids)
