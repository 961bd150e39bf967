"""The attempts that a warden keeps for the next worker process. Part of the warden: few imports.

A record is opaque here and stays in memory, because it contains the job's secrets. The worker that
collects it may be a later release: see `titan/exec/handover/records.py` for the versioning rules.
"""

from __future__ import annotations

import _socket
import os
import signal
import time
from collections import deque

FORMAT = 1  # version of the hand-over protocol and of its records
# A record can cross the exit report of its process. If the exit is older than these, the job reruns.
_RECENT_EXITS_MAX = 1024

# Exit code, duration (µs), log bytes, CPU time (µs), peak memory (KiB).
Exit = tuple[int, int, int, int, int]
# The exit, its monotonic time (ms), and whether the process was signalled.
Ending = tuple[Exit, int, bool]


class Kept:
    """One attempt. `signals` enforce its timeout while no worker is attached: (due in ms, signal)."""

    __slots__ = ("ending", "key", "record", "signals")

    def __init__(self, key: int, ending: Ending | None) -> None:
        self.key = key  # of its process
        self.ending = ending
        self.record = b""
        self.signals: list[tuple[int, int]] = []


class Custody:
    """Kept attempts by id, and the socket on which the next worker asks for them."""

    def __init__(self) -> None:
        self.kept: dict[int, Kept] = {}
        self.listener: _socket.socket | None = None
        self._recent: deque[tuple[int, Ending]] = deque(maxlen=_RECENT_EXITS_MAX)
        self._wait_ms = 0
        self._give_up_ms = 0

    def listen(self, fd: int) -> None:
        """Take ownership of a listening socket."""
        self.listener = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM, 0, fd)

    def linger(self, wait_ms: int) -> None:
        """Outlive the attached worker by this long; 0 ends all jobs with it."""
        self._wait_ms, self._give_up_ms = wait_ms, 0

    def keep(self, attempt: int, key: int, record: bytes, term_ms: int, kill_ms: int) -> None:
        """Add or update an attempt."""
        kept = self.kept.get(attempt)
        if kept is None:
            ending = next((ending for ended, ending in self._recent if ended == key), None)
            kept = self.kept[attempt] = Kept(key, ending)
        kept.record = record
        signals = ((term_ms, signal.SIGTERM), (kill_ms, signal.SIGKILL))
        kept.signals = [(due_ms, signum) for due_ms, signum in signals if due_ms]

    def exited(self, key: int, ending: Ending) -> None:
        """Record the exit of any process."""
        self._recent.append((key, ending))
        for kept in self.kept.values():
            if kept.key == key:
                kept.ending = ending

    def begin_wait(self) -> bool:
        """The worker is gone. Returns whether to wait for another one.

        A worker that fails during startup does not extend the wait, so a crash loop cannot keep jobs
        running unsupervised.
        """
        self._give_up_ms = self._give_up_ms or now_ms() + self._wait_ms
        return bool(self.kept) and self.listener is not None and not self.is_overdue()

    def is_overdue(self) -> bool:
        """Whether the wait for a worker has timed out."""
        return now_ms() >= self._give_up_ms

    def sleep_ms(self) -> int:
        """The time until the next signal is due or the wait times out."""
        dues = [kept.signals[0][0] for kept in self.kept.values() if kept.signals]
        return max(0, min([self._give_up_ms, *dues]) - now_ms())

    def take_due_signals(self) -> list[tuple[int, int]]:
        """The (process key, signal) pairs to send now."""
        return [
            (kept.key, kept.signals.pop(0)[1])
            for kept in self.kept.values()
            if kept.signals and kept.signals[0][0] <= now_ms()
        ]

    def accept(self) -> int:
        """The descriptor of the connecting worker. Only the worker's user can reach the socket."""
        assert self.listener is not None
        fd: int = self.listener._accept()[0]  # type: ignore[attr-defined]
        os.set_blocking(fd, False)
        return fd


def now_ms() -> int:
    """Monotonic time, which all processes of a machine share."""
    return time.monotonic_ns() // 1_000_000
