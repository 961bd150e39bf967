"""Reads a path of the job's folder, and applies a recorded change to it."""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from titan.sdk.task.files.changes import FileChange
from titan.sdk.task.files.places import to_labels

ABSENT: Final = "absent"
_MARKED_BYTES: Final = 64 * 1024


class File:
    """A path. `held` is a descriptor of this process: closing another would drop SQLite's locks."""

    def __init__(self, path: Path, *, held: int | None) -> None:
        self.path, self._held = path, held

    def mark(self) -> str:
        """Tells versions apart at a bounded cost: of a large file, only its size and end count."""
        try:
            seen = self.path.lstat()
            data = self.read(seen.st_mode, max(0, seen.st_size - _MARKED_BYTES), seen.st_size)
        except OSError:
            return ABSENT
        same = to_labels().in_file(data)  # in every attempt
        size = seen.st_size - len(data) + len(same) if stat.S_ISREG(seen.st_mode) else "-"
        return f"{size} {hashlib.sha256(same).hexdigest()[:24]}"

    def unmarked_version(self) -> int | None:
        """The time of its last write, if a write need not show in its mark."""
        with contextlib.suppress(OSError):
            seen = self.path.lstat()
            if stat.S_ISREG(seen.st_mode) and seen.st_size > _MARKED_BYTES:
                return seen.st_mtime_ns
        return None

    def leave_links(self, *, unless: File | None) -> None:
        """Remove this name of a file with several, so that a write spares them. Raises `OSError`."""
        if not self.path.is_file() or self.path.lstat().st_nlink == 1:
            return
        is_behind_link = self.path.parent.resolve() != self.path.parent
        is_twin = unless and unless.path.is_file() and self.path.samefile(unless.path)
        if not (is_behind_link or is_twin):
            self.path.unlink()

    def link_to(self, twin: File) -> None:
        """Makes it another name of that file. Raises `OSError`."""
        if twin.path.is_file() and not self.path.samefile(twin.path):
            self.path.unlink()
            self.path.hardlink_to(twin.path)

    def read(self, mode: int, start: int, end: int) -> bytes:
        """A part of a file, or the target of a link. Raises `OSError`."""
        if not stat.S_ISREG(mode):
            return os.fsencode(self.path.readlink()) if stat.S_ISLNK(mode) else b""
        with self._opened(os.O_RDONLY) as descriptor:
            return os.pread(descriptor, end - start, start)

    def has_appended(self, change: FileChange) -> bool:
        """Whether the content is at its offset already, as in a folder that has outlasted the attempt."""
        start = change.offset or 0
        with contextlib.suppress(OSError):
            return self.read(change.mode, start, start + len(change.content)) == change.content
        return False

    def apply(self, change: FileChange) -> None:
        """Files are written in place, because they may be open. Raises `OSError`."""
        path, kind = self.path, stat.S_IFMT(change.mode)
        if path.parent.resolve() != path.parent:
            raise OSError(0, "it is behind a link")
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            if (old := stat.S_IFMT(path.lstat().st_mode)) != kind or old == stat.S_IFLNK:
                path.rmdir() if old == stat.S_IFDIR else path.unlink()
        if not kind:
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        if kind == stat.S_IFLNK:
            path.symlink_to(os.fsdecode(change.content))
            return
        if kind == stat.S_IFDIR:
            path.mkdir(exist_ok=True)
        else:
            self._write(change)
        path.chmod(stat.S_IMODE(change.mode))
        if change.is_dated:
            os.utime(path, ns=(change.mtime_ns, change.mtime_ns))

    def _write(self, change: FileChange) -> None:
        with self._opened(os.O_WRONLY | os.O_CREAT) as descriptor:
            if change.offset is None:
                os.ftruncate(descriptor, 0)
            start = os.fstat(descriptor).st_size
            if os.pwrite(descriptor, change.content, start) < len(change.content):
                raise OSError(0, "the disk is full")

    @contextlib.contextmanager
    def _opened(self, flags: int) -> Iterator[int]:
        if self._held is not None and self._is_still_held(self._held):
            yield self._held
            return
        descriptor = os.open(self.path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
        try:
            yield descriptor
        finally:
            os.close(descriptor)

    def _is_still_held(self, descriptor: int) -> bool:
        with contextlib.suppress(OSError):
            return os.path.samestat(os.fstat(descriptor), self.path.lstat())
        return False
