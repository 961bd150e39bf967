"""Whether anything in a folder has changed since it was looked at, without reading it.

The time of a file's last change cannot be set by anybody: while it is what it was, nothing was written,
renamed, linked or opened to others. Two things blunt it, and both are asked about: its clock moves in
steps, and a file system may not note what is written through a mapping, as tmpfs did not for long.
"""

from __future__ import annotations

import asyncio
import mmap
import os
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from titan.common.system_calls import FILE_CLOCK

CLOCK_STEP_NS: Final = 50_000_000  # time stamps come from a clock that moves every 1 to 10 ms


class Fingerprint:
    """Some files and folders, as they were at the last `look`."""

    __slots__ = ("_changed_ns", "_is_settled", "_paths")

    def __init__(self, paths: Sequence[Path]) -> None:
        self._paths = [os.fspath(path) for path in paths]  # read for each job: strings are quicker
        self._changed_ns: list[int] = []
        self._is_settled = False

    def look(self) -> None:
        """Take what there is as the state to compare with. Raises `OSError`."""
        self._changed_ns = self._read()
        self._is_settled = False

    def settle(self) -> None:
        """Note, before somebody may change them, whether any change from now on will show."""
        since_ns = time.time_ns() - CLOCK_STEP_NS
        self._is_settled = bool(self._changed_ns) and max(self._changed_ns) < since_ns

    def is_untouched(self) -> bool:
        """Whether it is certain that nothing has changed since `settle`. Raises `OSError`."""
        return self._is_settled and self._changed_ns == self._read()

    def _read(self) -> list[int]:
        return [os.lstat(path).st_ctime_ns for path in self._paths]


async def next_tick() -> int:
    """Return the time, once the clock that stamps files has passed it."""
    now_ns = time.time_ns()
    while time.clock_gettime_ns(FILE_CLOCK) <= now_ns <= time.time_ns():
        await asyncio.sleep(0.001)
    return now_ns


def wait_for_tick(folder: Path, *, after_ns: int) -> bool:
    """Wait until the file system stamps changes later than `after_ns`. Touches the folder to find out.

    Returns False if its clock is too coarse to wait for. Blocks. Raises `OSError`.
    """
    deadline_ns = time.monotonic_ns() + CLOCK_STEP_NS
    while True:
        is_last = time.monotonic_ns() > deadline_ns
        os.utime(folder)
        if folder.stat().st_ctime_ns > after_ns:
            return True
        if is_last:
            return False
        time.sleep(0.001)


class MappingProbe:
    """Whether a file system notes the time of what is written through a mapping."""

    def __init__(self, path: Path) -> None:
        self._path = path  # a file that is made and removed for it
        self._is_noted: bool | None = None
        self._trying = threading.Lock()  # several workspaces may be the first

    @property
    def is_known(self) -> bool:
        """Whether `is_noted` answers at once."""
        return self._is_noted is not None

    def is_noted(self) -> bool:
        """Found out once, by trying. Blocks for one step of the clock; for a thread."""
        with self._trying:
            if self._is_noted is None:
                self._is_noted = self._try()
            return self._is_noted

    def _try(self) -> bool:
        try:
            self._path.write_bytes(b"\0")
            before_ns = self._path.stat().st_ctime_ns
            time.sleep(CLOCK_STEP_NS / 1e9)
            with self._path.open("r+b") as file, mmap.mmap(file.fileno(), 1) as mapping:
                mapping[0] = 1
            is_noted = self._path.stat().st_ctime_ns > before_ns
            self._path.unlink()
        except OSError:
            return False
        return is_noted
