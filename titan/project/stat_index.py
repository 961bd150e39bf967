"""The stat index of a project: which blobs hold its files, so that unchanged files are not read again.

As in git, files count as unchanged while their inodes, sizes, modification times and change times are. A
file is *racily clean* if it is written again within the same tick of the file system's clock: its status
stays the same. To rule that out, files are read only once that tick is over, and are recorded only if
their status is still the same afterwards. The wait uses no wall clock, which on a network file system may
differ from the server's. Where ticks last seconds, recently changed files are not recorded.

The index is a cache in the user's cache directory. If it is lost, damaged or unwritable, files are read.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from titan.common.atomic_files import replace_file
from titan.ids import Digest
from titan.limits import STAT_INDEXES_MAX
from titan.project.user_cache import cache_file, keep_newest, may_be_stored

TICK_S: Final = 0.025  # kernels stamp files with a clock that ticks every 1 to 16 ms
_COARSE_NS: Final = 1_000_000  # a time without finer digits may come from FAT, HFS+ or ext3
_COARSE_TICK_NS: Final = 5_000_000_000  # FAT has 2 s; the rest allows for a server's clock
_CHECKSUM_BYTES: Final = 32

Pieces = list[tuple[Digest, int]]  # blobs with their sizes


class Status(NamedTuple):
    """What changes when a file is written or replaced."""

    inode: int
    size: int
    mtime_ns: int
    ctime_ns: int

    @classmethod
    def of(cls, seen: os.stat_result) -> Status:
        """From the result of `stat`."""
        return cls(seen.st_ino, seen.st_size, seen.st_mtime_ns, seen.st_ctime_ns)


class StatIndex:
    """Create it after taking the status of all files, and before reading any."""

    def __init__(self, project: Path) -> None:
        self._path = cache_file(project, topic="projects-1")
        self._is_stored = may_be_stored(self._path, project=project)
        self._created_s, self._created_ns = time.monotonic(), time.time_ns()
        self._before = self._load()
        self._now: dict[bytes, Pieces] = {}

    def find(self, key: bytes) -> Pieces | None:
        """The blobs of the files with this `key_of`, if they are known."""
        found = self._before.get(key)
        if found is not None:
            self._now[key] = found
        return found

    def wait_for_tick(self) -> None:
        """Call before reading files. From then on, every write changes their status."""
        if (left_s := self._created_s + TICK_S - time.monotonic()) > 0:
            time.sleep(left_s)

    def record(self, key: bytes, pieces: Pieces, *, files: Iterable[Status]) -> None:
        """Remember the blobs of files whose status was the same before and after they were read."""
        if not any(is_coarse_and_recent(one, now_ns=self._created_ns) for one in files):
            self._now[key] = pieces

    def save(self) -> None:
        """Keep what was found or recorded, and delete the least recently used indexes."""
        if not self._is_stored:
            return
        with contextlib.suppress(OSError):
            if self._now == self._before:
                os.utime(self._path)
                return
            folder = self._path.parent
            folder.mkdir(0o700, parents=True, exist_ok=True)
            data = msgspec.msgpack.encode(self._now)
            data = hashlib.sha256(data).digest() + data
            replace_file(self._path, data, durable=False, mode=0o600, concurrent=True)
            keep_newest(folder, count=STAT_INDEXES_MAX)

    def discard(self) -> None:
        """The index was wrong about a file."""
        with contextlib.suppress(OSError):
            self._path.unlink()

    def _load(self) -> dict[bytes, Pieces]:
        with contextlib.suppress(OSError, msgspec.MsgspecError):
            stored = self._path.read_bytes() if self._is_stored else b""
            checksum, data = stored[:_CHECKSUM_BYTES], stored[_CHECKSUM_BYTES:]
            if hashlib.sha256(data).digest() == checksum:
                return msgspec.msgpack.decode(data, type=dict[bytes, Pieces])
        return {}


def is_coarse_and_recent(status: Status, *, now_ns: int) -> bool:
    """Whether a write could leave the status as it is even after `TICK_S`."""
    latest_ns = max(status.ctime_ns, status.mtime_ns)
    return status.ctime_ns % _COARSE_NS == 0 and latest_ns > now_ns - _COARSE_TICK_NS


def key_of(files: list[tuple[bytes, Status | None]]) -> bytes:
    """Identifies files, given by name and status, in this order."""
    try:
        text = msgspec.msgpack.encode(files)
    except OverflowError:  # a time beyond 64 bits
        text = repr(files).encode()
    return hashlib.sha256(text).digest()
