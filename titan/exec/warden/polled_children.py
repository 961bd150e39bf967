"""Finds the processes of jobs by polling, where the warden cannot be a subreaper. Part of the warden.

Orphans then become children of init. A process belongs to a job if its parent or its session does, or if it
has inherited the job's tag. One escapes only if it loses all three between two polls. macOS does not show
the environment of its own programs, so these have no tag.
"""

from __future__ import annotations

import os
import time

from titan.exec.warden import procfs
from titan.exec.warden.process_table import ProcessTable
from titan.exec.warden.spawn import SpawnOrder

_TAG = b"TITAN_PROCESS_TAG"
_POLL_MS = 200
_POLL_ENDING_MS = 20  # while the end of a job waits for its last process
_SETTLED_S = 2.0  # A younger process may be in an exec, during which its tag cannot be read.
_IDS_UNIQUE_S = 5.0  # No system runs through all its process IDs in this time.


class PolledChildren:
    """Stands in for `procfs.OwnChildren`, and keeps `polled_marks` of the table up to date."""

    def __init__(self, jobs: ProcessTable) -> None:
        self._jobs = jobs
        self._prefix = os.urandom(8).hex().encode() + b":"  # Other wardens use the same keys.
        self._known: dict[int, procfs.Stat] = {}
        self._sessions: dict[int, bytes] = {}  # their marks
        self._strangers: set[int] = set()
        self._polled_s = 0.0

    def tag(self, order: SpawnOrder) -> None:
        """Add the tag to the environment of a process that is about to start."""
        host = order.env.get(b"TITAN_ATTEMPT", b"")
        mark = host if order.leaves_background and host.isdigit() else b"%d" % order.key
        order.env[_TAG] = self._prefix + mark

    def add(self, order: SpawnOrder, pid: int) -> None:
        """Follow the session of a tagged process that has started."""
        self._sessions[pid] = order.env[_TAG].removeprefix(self._prefix)

    def interval_ms(self) -> int | None:
        """Return how often to poll now, or None if there is nothing to follow."""
        if any(job.end is not None for job in self._jobs.by_pid.values()):
            return _POLL_ENDING_MS
        return _POLL_MS if self._sessions or self._known else None

    def read(self) -> list[int]:
        """Return the live processes that would be the children of a subreaper."""
        found, marks = self._candidates(), dict[int, bytes]()
        settled_ticks = (time.time() - _SETTLED_S) * 1e6
        for pid, seen in sorted(found.items(), key=lambda item: (item[1].started_ticks, item[0])):
            if pid in self._known and self._known[pid].started_ticks == seen.started_ticks:
                marks[pid] = self._jobs.polled_marks[pid]
            elif (
                mark := self._sessions.get(seen.session)
                or marks.get(seen.parent)
                or self._tagged(pid)
            ):
                marks[pid] = mark
            elif seen.started_ticks < settled_ticks:
                self._strangers.add(pid)
        self._jobs.polled_marks = marks
        self._known = {pid: found[pid] for pid in marks}
        self._sessions = {pid: self._sessions[pid] for pid in self._jobs.by_pid}
        # Any other process with a tag could have been started in a stranger's session.
        self._sessions |= {pid: marks[pid] for pid in marks if found[pid].session == pid}
        return [pid for pid, seen in self._known.items() if seen.parent not in marks]

    def _candidates(self) -> dict[int, procfs.Stat]:
        """Return the live processes, without those that are known to belong to no job."""
        pids, now_s = set(procfs.all_pids()), time.monotonic()
        self._strangers &= pids if now_s - self._polled_s < _IDS_UNIQUE_S else set()
        self._polled_s = now_s
        found = {pid: seen for pid in pids - self._strangers if (seen := procfs.stat(pid))}
        self._strangers.update(pid for pid, seen in found.items() if seen.state == "Z")
        return {pid: seen for pid, seen in found.items() if seen.state != "Z"}

    def _tagged(self, pid: int) -> bytes:
        mark = (procfs.environ_value(pid, _TAG) or b"").partition(self._prefix)[2]
        return mark if mark.removeprefix(b"-").isdigit() else b""
