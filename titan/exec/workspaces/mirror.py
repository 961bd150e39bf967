"""Copies chosen entries from one copy of a project to another, while a process runs in one of them.

That process may be hostile, so no link is followed on either side (`host/job_paths.py`). Everything blocks
and raises `OSError`.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from titan.exec.host.job_paths import open_file, pinned
from titan.limits import MIB

_NEW_FILE: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL
_FOLDER: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class Tree(NamedTuple):
    """A folder whose parent no job can move, and how new entries in it are set up."""

    path: Path
    seen: Path | None = None  # by its process, whose absolute links begin with this
    owner: tuple[int, int] = (-1, -1)
    is_open: bool = False  # to the unknown user of an image

    def status(self, name: str) -> os.stat_result | None:
        """Return the status of an entry, or None if there is none."""
        path = self.path / name
        try:
            with pinned(path.parent, top=self.path.parent) as parent:
                return os.lstat(path.name, dir_fd=parent)
        except (FileNotFoundError, NotADirectoryError):
            return None

    def is_folder(self, name: str) -> bool:
        """Tell whether the entry is a real folder."""
        status = self.status(name)
        return status is not None and stat.S_ISDIR(status.st_mode)

    def digest(self, name: str) -> bytes:
        """Hash a regular file."""
        with open_file(self.path / name, top=self.path.parent) as file:
            return hashlib.file_digest(file, "sha256").digest()

    def remove(self, names: Iterable[str]) -> None:
        """Remove those of the entries that exist. A folder must be named with all that is in it."""
        for name in filter(self.status, sorted(names, reverse=True)):
            path, remove = self.path / name, os.rmdir if self.is_folder(name) else os.unlink
            with pinned(path.parent, top=self.path.parent) as parent:
                remove(path.name, dir_fd=parent)


def with_folders(names: Iterable[str]) -> set[str]:
    """Return the names together with the folders above them."""
    found: set[str] = set()
    for name in names:
        above = name
        while above and above not in found:
            found.add(above)
            above = above.rpartition("/")[0]
    return found


def mirror(names: Iterable[str], source: Tree, target: Tree) -> None:
    """Make these entries of `target`, and their folders, equal to those of `source`, or remove them."""
    ordered = sorted(with_folders(names))
    folders = list(filter(source.is_folder, ordered))
    kept = set(filter(target.is_folder, folders))
    target.remove(set(ordered) - kept)
    for name in ordered:
        if name not in kept and (status := source.status(name)):
            _create(name, status, source, target)
    for name in reversed(folders):  # last, because a folder may be read-only
        if status := source.status(name):
            with pinned(target.path / name, top=target.path.parent) as folder:
                _finish(os.open(".", _FOLDER, dir_fd=folder), status, target)


def _create(name: str, status: os.stat_result, source: Tree, target: Tree) -> None:
    path, top = source.path / name, source.path.parent
    with pinned((target.path / name).parent, top=target.path.parent) as parent:
        if stat.S_ISDIR(status.st_mode):
            os.mkdir(path.name, 0o700, dir_fd=parent)
        elif stat.S_ISLNK(status.st_mode):
            with pinned(path.parent, top=top) as source_parent:
                link = os.readlink(path.name, dir_fd=source_parent)
            if source.seen and link.startswith(f"{source.seen}/"):
                link = link.replace(str(source.seen), str(target.path), 1)
            os.symlink(link, path.name, dir_fd=parent)
        elif stat.S_ISREG(status.st_mode):
            fd, left = os.open(path.name, _NEW_FILE, 0o600, dir_fd=parent), status.st_size
            try:
                with open_file(path, top=top) as file, open(fd, "wb", closefd=False) as copy:
                    while data := file.read(min(left, MIB)):
                        left -= copy.write(data)
            finally:
                _finish(fd, status, target)
        else:  # This stands for any special file, so that its exclusion is reported.
            os.mkfifo(path.name, 0o600, dir_fd=parent)


def _finish(fd: int, status: os.stat_result, target: Tree) -> None:
    """Set the owner, mode and times of an entry, and close it."""
    for_all = 0o777 if stat.S_ISDIR(status.st_mode) else 0o666
    try:
        os.fchown(fd, *target.owner)
        os.fchmod(fd, status.st_mode & 0o777 | (for_all if target.is_open else 0))
        os.utime(fd, ns=(status.st_atime_ns, status.st_mtime_ns))
    finally:
        os.close(fd)
