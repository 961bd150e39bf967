"""Whether this worker is fit to run jobs: room on its disk, and starts that failed by its own fault.

A worker that fails everything at once is always free and would get every job. So it says how long it takes
none; each failure after a rest makes the next one longer. Pure but for the look at the disk.
"""

from __future__ import annotations

import errno
import os
from pathlib import Path
from typing import Final

from titan.common.backoff import Backoff
from titan.errors import Unavailable
from titan.limits import (
    DISK_FREE_MIN_BYTES,
    DISK_FULL_BYTES,
    HEARTBEAT_REST_MS,
    MIB,
    UNFIT_REST_FIRST_MS,
    UNFIT_REST_LAST_MS,
)

OUTPUT_CUT: Final = "its worker's disk is full: its output may be truncated"

# Of the worker's own folders, disk and limits; what a declaration is to blame for has other ones.
_OWN_ERRORS: Final = frozenset(
    {
        errno.EACCES, errno.EAGAIN, errno.EDQUOT, errno.EIO, errno.EMFILE, errno.ENFILE, errno.ENODEV,
        errno.ENOENT, errno.ENOMEM, errno.ENOSPC, errno.ENOTDIR, errno.EROFS, errno.ESTALE,
    }
)  # fmt: skip


class Fitness:
    """See the module. Times are of a clock that never goes back."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._failures = 0  # in a row
        self._rests_until_ms = 0
        self._why = ""

    def failed(self, why: str, *, now_ms: int) -> int:
        """A start has failed and the job is not to blame; how long to take nothing."""
        if now_ms < self._rests_until_ms:
            return self._rests_until_ms - now_ms  # what was on its way here already
        if now_ms - self._rests_until_ms > UNFIT_REST_LAST_MS:
            self._failures = 0
        rest_ms = Backoff(UNFIT_REST_FIRST_MS, cap=UNFIT_REST_LAST_MS).delay(self._failures)
        self._failures += 1
        self._rests_until_ms, self._why = now_ms + rest_ms, why
        return rest_ms

    def rest(self, *, now_ms: int) -> tuple[int, str]:
        """How long to take nothing, and why; (0, "") when it is fit."""
        if now_ms < self._rests_until_ms:
            return self._rests_until_ms - now_ms, self._why
        why = lack_of_room(self._data_dir)
        return HEARTBEAT_REST_MS if why else 0, why


def lack_of_room(path: Path) -> str:
    """Why a worker with its data there would take no job; "" if there is room."""
    free_bytes, least_bytes = _room(path)
    return f"its disk has {free_bytes // MIB} MiB free" if free_bytes < least_bytes else ""


def is_own_trouble(error: BaseException) -> bool:
    """Whether the worker's folders, disk or limits are behind an error that kept a job from starting."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, OSError) and cause.errno in _OWN_ERRORS:
            return True
        # What could not be had from the cluster says so in other words, whatever was behind it.
        cause = cause.__context__ if type(cause) is Unavailable else cause.__cause__
    return False


def is_disk_full(path: Path) -> bool:
    """Whether next to nothing can be written there."""
    try:
        return _free(os.statvfs(path)) < DISK_FULL_BYTES
    except OSError:
        return False


def _room(path: Path) -> tuple[int, int]:
    """What is free, and the least that a worker needs; less on a disk that is small altogether."""
    try:
        seen = os.statvfs(path)
    except OSError:
        return 0, 0  # whoever starts a job will find out more
    return _free(seen), min(DISK_FREE_MIN_BYTES, seen.f_blocks * seen.f_frsize // 20)


def _free(seen: os.statvfs_result) -> int:
    return (seen.f_bavail if os.geteuid() else seen.f_bfree) * seen.f_frsize
