"""Background processes that a call leaves running. Part of a function's process.

They live as long as that process, since a later call may use them. Nobody waits for their work, so the
call's log and reason name them.
"""

from __future__ import annotations

import os
import time
from resource import RUSAGE_CHILDREN, getrusage
from typing import Final

from titan.common.system_calls import HAS_PROC, has_children
from titan.exec.warden import procfs

_GRACE_S: Final = 0.5  # as a job's processes get from the warden
_PAUSE_S: Final = 0.02
_HELPERS: Final = (*procfs.PYTHON_HELPERS, b"loky.backend")


class LeftProcesses:
    """A call that has started no process pays two system calls."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._mark = os.environb.get(b"TITAN_ATTEMPT")  # of its forks
        self._faults = 0  # of the children that were waited for
        self._known: set[int] = set()

    def pass_over(self, attempt: int) -> None:
        """Those that imports and `setup` have started belong to the process."""
        self._known |= self._new(attempt)

    def names(self, attempt: int) -> list[str]:
        """The programs that the call has started, and that still run after a grace."""
        new = self._new(attempt)
        if not new:
            return []
        deadline_s = time.monotonic() + _GRACE_S
        while (alive := list(filter(_is_alive, new))) and time.monotonic() < deadline_s:
            time.sleep(_PAUSE_S)
        self._known |= new
        return sorted({procfs.name_of(pid) for pid in alive} - {""})

    def _new(self, attempt: int) -> set[int]:
        faults, self._faults = self._faults, getrusage(RUSAGE_CHILDREN).ru_minflt
        if faults == self._faults and not has_children():
            return set()
        # On Linux, the warden adopts a process whose parent has ended.
        orphans = procfs.children(os.getppid()) if HAS_PROC else procfs.in_session(self._pid)
        siblings = (pid for pid in orphans if pid != self._pid)
        tops = [self._pid, *(pid for pid in siblings if self._is_own(pid, attempt))]
        found = {one for top in tops for one in (top, *procfs.descendants(top))}
        self._known &= found
        return {
            pid
            for pid in found.difference(self._known, [self._pid])
            if not any(one in procfs.command_line(pid) for one in _HELPERS)
        }

    def _is_own(self, pid: int, attempt: int) -> bool:
        if (seen := procfs.stat(pid)) is not None and seen.session == self._pid:
            return True
        mark = procfs.environ_value(pid, b"TITAN_ATTEMPT")
        return mark is not None and mark in (b"%d" % attempt, self._mark)


def _is_alive(pid: int) -> bool:
    seen = procfs.stat(pid)
    return seen is not None and seen.state != "Z"
