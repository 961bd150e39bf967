"""Finds the programs that outlive a node or tool.

Those that it has detached, as with `nohup … &`, are adopted by an ancestor.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from titan.compat.steps import adapters
from titan.sdk import current

_GRACE_S: Final = 0.2  # a command's own helpers, such as a watchdog, end just after it
_PAUSE_S: Final = 0.01
_STATE, _PARENT, _SESSION, _START = 0, 1, 3, 19  # in /proc/PID/stat, after the name


def ticks() -> int:
    """Now, as the start times of processes count."""
    clock = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
    return int(time.clock_gettime(clock) * os.sysconf("SC_CLK_TCK"))


def has_ended(pid: int) -> bool:
    """It does not take the exit code."""
    return _status(pid)[_STATE : _STATE + 1] in ([], [b"Z"])


def detached(*, since: int) -> str:
    """The name of one that began after that tick and still runs, or ""."""
    deadline_s = time.monotonic() + _GRACE_S
    while (name := next(_detached(since), "")) and time.monotonic() < deadline_s:
        time.sleep(_PAUSE_S)
    return name


def _detached(since: int) -> Iterator[str]:
    line = [os.getpid()]
    while status := _status(line[-1]):
        line.append(int(status[_PARENT]))
    for pid in (int(one.name) for one in Path("/proc").glob("[0-9]*")):
        if (status := _status(pid)) and int(status[_START]) >= since and status[_STATE] != b"Z":
            with contextlib.suppress(OSError):  # it has ended, or is another user's
                if int(status[_PARENT]) in line[1:] and pid not in line and _is_own(pid, status):
                    yield Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()


def _is_own(pid: int, status: list[bytes]) -> bool:
    """A program can drop any one of these signs."""
    if int(status[_SESSION]) == os.getsid(0):
        return True
    variables = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    if marks := [one for one in variables if one.startswith(b"TITAN_ATTEMPT=")]:
        return marks == [b"TITAN_ATTEMPT=%d" % current().attempt]
    folder = str(Path(f"/proc/{pid}/cwd").readlink())
    return folder.startswith("/job/") or adapters.labelled(folder) != folder


def _status(pid: int) -> list[bytes]:
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return []
