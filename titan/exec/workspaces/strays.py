"""What jobs write to `../../`, which is the folder of all workspaces.

Nothing tells which job has written there, so each that was running is told. It is removed when a job of
another run starts and theirs have none here.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection
from itertools import islice
from pathlib import Path
from typing import Final

from titan.exec.host.trees import below
from titan.exec.workspaces.fingerprint import Fingerprint

STRAY: Final = "../../"
_ENTRIES_MAX: Final = 1000  # a larger tree counts as written by each job of its runs
_TICK_NS: Final = 10_000_000  # time stamps lag behind the clock


class Strays:
    """The entries of `root` other than the worker's own."""

    def __init__(self, root: Path, *, is_own: Callable[[str], bool]) -> None:
        self._root, self._is_own = root, is_own
        self._listed = Fingerprint([root])
        self.runs: dict[str, set[str]] = {}  # by name, those that may have written it
        self._older = {one.name for one in root.glob("*")}  # an operator may have put them there

    def written_since(self, since_ns: int, running: Callable[[], set[str]]) -> list[str]:
        """As a job names them. One system call if there are none."""
        try:
            if not self._listed.is_untouched():
                self._listed.look()
                self._listed.settle()
                names = (one for one in os.listdir(self._root) if not self._is_own(one))  # noqa: PTH208
                self.runs = {one: self.runs.get(one) or running() for one in names}
        except OSError:
            pass
        if not self.runs:
            return []
        now = running()
        found = [one for one in self.runs if self._has_changed(one, since_ns - _TICK_NS, now)]
        for name in found:
            self.runs[name] |= now
        return [STRAY + name for name in sorted(found)]

    def _has_changed(self, name: str, since_ns: int, running: set[str]) -> bool:
        path = self._root / name
        try:
            is_folder = path.is_dir() and not path.is_symlink()
            inner = list(islice(below(path), _ENTRIES_MAX)) if is_folder else []
            if len(inner) == _ENTRIES_MAX and running <= self.runs[name]:
                return True
            times = (one.stat(follow_symlinks=False).st_ctime_ns for one in inner)
            return max([path.lstat().st_ctime_ns, *times]) >= since_ns
        except OSError:
            return name not in self._older and os.path.lexists(path)

    def take_abandoned(self, running: Collection[str]) -> list[Path]:
        """Those that none of these runs can have written."""
        names = [name for name, runs in self.runs.items() if runs.isdisjoint(running)]
        names = [one for one in names if one not in self._older]
        self.runs = {name: runs for name, runs in self.runs.items() if name not in names}
        return [self._root / name for name in names]
