"""Moves a cached file into the folder of its last consumer, which saves a copy.

The job owns the file from then on and may change it. The cache keeps only a descriptor. If the blob is
needed again, it copies the content back and verifies it like any file that it does not trust.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import weakref
from pathlib import Path
from typing import BinaryIO

from titan.limits import LARGE_FILE_BYTES
from titan.wire.in_threads import close_file


class Loan:
    """A file that a job has taken. Its descriptor is closed with the last reference to this object.

    That is an `O_PATH` descriptor, which does not count as open: the file can be lent again as a result.
    """

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._size = os.fstat(fd).st_size
        weakref.finalize(self, close_file, fd).atexit = False

    def open(self) -> BinaryIO:
        """Opens the file for reading, wherever it is now."""
        return Path(f"/proc/self/fd/{self._fd}").open("rb", buffering=0)

    def copy_to(self, path: Path) -> None:
        """Copies as many bytes as the file had; the job may still be writing. Blocks."""
        with self.open() as file, path.open("wb") as copy:
            at = 0
            while sent := os.sendfile(
                copy.fileno(), file.fileno(), at, min(self._size - at, LARGE_FILE_BYTES)
            ):
                at += sent


def move(path: Path, target: Path, *, mode: int) -> Loan | None:
    """Returns None, with the file in place, unless the job would get what a copy gives it."""
    try:
        loan = Loan(fd := os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC))
        seen = os.fstat(fd)
        if seen.st_nlink != 1 or seen.st_uid != os.geteuid() or os.path.lexists(target):
            return None
        with loan.open() as file:
            _require_unopened(file.fileno())
            os.fchmod(file.fileno(), mode)
            path.rename(target)  # fails for an overlay, which is another file system
            with contextlib.suppress(OSError):
                os.utime(file.fileno())
    except OSError:
        return None
    return loan


def _require_unopened(fd: int) -> None:
    """Raises `OSError` if any process has the file open or mapped: only then is a write lease refused."""
    fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)  # a lease break must not send SIGIO, which kills
    fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)
