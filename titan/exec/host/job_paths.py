"""Reaching files in a folder whose job is still running, and can replace any entry with a link at any time.

The worker may read more than the job, so it follows no link below `top`, a folder that the job cannot move.
"""

from __future__ import annotations

import contextlib
import errno
import io
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from titan.common.system_calls import HAS_PROC, O_REFER, copy_range

_PATH_MAX: Final = 4096
_PIN: Final = O_REFER | os.O_NOFOLLOW | os.O_CLOEXEC


@contextlib.contextmanager
def pinned(path: Path, *, top: Path) -> Iterator[int]:
    """Hold the entry at `path`, which may itself be a link, without opening it. Raises `OSError`."""
    if len(os.fspath(path)) > _PATH_MAX:  # or a walk of nested folders would have no end
        raise OSError(errno.ENAMETOOLONG, os.strerror(errno.ENAMETOOLONG))
    fd = os.open(top, O_REFER | os.O_CLOEXEC)
    try:
        for name in path.parts[len(top.parts) :]:
            parent, fd = fd, os.open(name, _PIN, dir_fd=fd)  # fails if `fd` is a link
            os.close(parent)
        yield fd
    finally:
        os.close(fd)


def path_of(fd: int) -> Path:
    """Return a path that leads to a pinned entry wherever that is now, and no further.

    Without `/proc`, this works only for a file. Only confined jobs, which need Linux, use it for folders.
    """
    return Path(f"/proc/self/fd/{fd}" if HAS_PROC else f"/dev/fd/{fd}")


def open_file(path: Path, *, top: Path) -> io.BufferedReader:
    """Open a regular file for reading. Raises `OSError` for a link, a FIFO or a device."""
    with pinned(path, top=top) as fd:
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            raise OSError(errno.EINVAL, "it is not a regular file")
        return path_of(fd).open("rb") if hasattr(os, "O_PATH") else open(os.dup(fd), "rb")


def copy_file(path: Path, target: Path, *, top: Path, bytes_max: int) -> None:
    """Copy the beginning of a regular file. Blocks. Raises `OSError`."""
    with open_file(path, top=top) as source, target.open("wb") as copy:
        done = 0
        while sent := copy_range(
            source.fileno(), copy.fileno(), offset=done, count=bytes_max - done
        ):
            done += sent
