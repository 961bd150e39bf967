"""What a call has used of a process that lives longer: processor time, and the most memory.

Part of a function's process, which pays for it with every call: one system call when that was short.
"""

from __future__ import annotations

import os
from resource import RUSAGE_CHILDREN, RUSAGE_SELF, getrusage
from typing import Final

from titan.common.system_calls import MAXRSS_PER_KB

SHORT_US: Final = 1_000
_FORGET_PEAK: Final = b"5"  # what the kernel takes as the order to begin the peak anew


class Use:
    """One call after the other."""

    def __init__(self) -> None:
        self._own_s = self._below_s = 0.0  # until the last call ended
        try:
            self._peak_fd = os.open("/proc/self/clear_refs", os.O_WRONLY | os.O_CLOEXEC)
        except OSError:  # a kernel without it tells the most of the process's whole life
            self._peak_fd = -1

    def ended(self, duration_us: int) -> tuple[int, int]:
        """A call has ended: processor time in microseconds, with that of children that were waited for,
        and memory in KiB. A short one has taken what it lasted."""
        own = getrusage(RUSAGE_SELF)
        before_s, self._own_s = self._own_s, own.ru_utime + own.ru_stime
        if duration_us < SHORT_US:
            return duration_us, own.ru_maxrss // MAXRSS_PER_KB
        below = getrusage(RUSAGE_CHILDREN)
        below_s, self._below_s = self._below_s, below.ru_utime + below.ru_stime
        if self._peak_fd >= 0:
            os.write(self._peak_fd, _FORGET_PEAK)
        took_s = self._own_s - before_s + self._below_s - below_s
        return round(took_s * 1e6), own.ru_maxrss // MAXRSS_PER_KB
