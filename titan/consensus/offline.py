"""Reads a member's journal and snapshots without locking, repairing or otherwise changing them."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from titan.consensus.disk import OsDisk, OsFile
from titan.consensus.journal import Entry, Journal
from titan.consensus.membership import Membership
from titan.consensus.snapshots import DamagedSnapshot, SnapshotFiles
from titan.errors import Fatal


class _ReadOnlyDisk(OsDisk):
    def open(self, path: Path, *, create: bool = False) -> OsFile:
        return OsFile(os.open(path, os.O_RDONLY | os.O_CLOEXEC))


class Stored(NamedTuple):
    """The intact snapshots by index, the journal's entries, and what could not be read."""

    snapshots: dict[int, Path]
    entries: list[Entry]
    problems: list[str]

    @property
    def last_index(self) -> int:
        """The last entry in the journal or in a snapshot; it need not be committed."""
        return max([*self.snapshots, self.entries[-1][1] if self.entries else 0])

    def start_for(self, index: int) -> int | None:
        """The snapshot from which the journal leads to `index`: 0 if it needs none, None if none does."""
        start = max((one for one in self.snapshots if one <= index), default=0)
        covers = self.entries and self.entries[0][1] <= start + 1 and index <= self.entries[-1][1]
        return start if start == index or covers else None


def read(path: Path) -> Stored:
    """Read a member's directory or one snapshot file. Raises `OSError`."""
    disk, stored = _ReadOnlyDisk(), Stored({}, [], [])
    files, paths = SnapshotFiles(disk, directory=path), [path]
    if path.is_dir():
        paths = list(
            filter(disk.exists, (*map(files.path, files.indexes()), files.diverged_path()))
        )
        journal = Journal(disk, directory=path, watcher=Membership(address=""))
        try:
            journal.read_only()
        except Fatal as error:
            stored.problems.append(str(error))
        stored.entries.extend(journal[: len(journal)])
    for one in paths:
        try:
            stored.snapshots[files.check(one).index] = one
        except DamagedSnapshot as error:
            stored.problems.append(str(error))
    return stored


def state_in(snapshot: Path) -> Iterator[bytes]:
    """Stream the state in one of `Stored.snapshots`."""
    return SnapshotFiles(_ReadOnlyDisk(), directory=snapshot.parent).blocks_behind_place(snapshot)
