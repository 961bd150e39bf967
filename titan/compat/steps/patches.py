"""Records only the changed blocks of a file that steps write again and again, such as a database."""

from __future__ import annotations

import hashlib
import pickle
from collections import Counter

from titan.compat.steps.changes import File
from titan.sdk.task.files.changes import FileChange
from titan.sdk.task.files.places import to_labels
from titan.sdk.task.files.trees import block_digests, changed_blocks


class Patch(FileChange):
    """A change whose content is relative to the version before. Records refer to this class by name."""

    __slots__ = ()

    def completed(self, file: File) -> FileChange | None:
        """Return the change with its whole content, or None if the file is not the version before."""
        size, digest, blocks = pickle.loads(self.content)  # noqa: S301 - the job's own record
        try:
            content = bytearray(file.read(self.mode, 0, size).ljust(size, b"\0"))
        except OSError:
            return None
        for offset, data in blocks.items():
            content[offset : offset + len(data)] = data
        is_right = hashlib.sha256(content).digest() == digest
        return FileChange(*self._replace(content=bytes(content))) if is_right else None


class Patches:
    """The last versions of the files whose whole copies have already cost `after_bytes` each.

    A whole copy can also replace a version that was lost, so it is preferred while it is cheap.
    """

    def __init__(self, *, after_bytes: int) -> None:
        self._after_bytes = after_bytes
        self._copied_bytes = Counter[str]()
        self.bases: dict[str, tuple[bytes, ...]] = {}

    def shrunk(self, change: FileChange, base: tuple[bytes, ...] | None) -> FileChange:
        """Return a patch in place of a whole file, if that saves much."""
        content = change.content
        self._copied_bytes[change.path] += len(content)
        is_costly = self._copied_bytes[change.path] > self._after_bytes
        if not is_costly or to_labels().in_file(content) != content:  # a replay rewrites paths
            return change
        self.bases[change.path] = now = block_digests(content)
        blocks = changed_blocks(content, before=base or (), after=now)
        if 2 * len(blocks) >= len(now):
            return change
        packed = pickle.dumps((len(content), hashlib.sha256(content).digest(), blocks))
        return Patch(*change._replace(content=packed))
