"""Keeps a job's tools from finding, and changing, a project of the user above the job's folders.

`datadir.py` moves those folders away from such projects where it can. This is for where it cannot.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

from titan.exec.attempt_errors import CannotStart
from titan.exec.datadir import project_file_in
from titan.exec.lifecycle.execution import Holder, Resource

_SETTLED_NS: Final = 2_000_000_000  # a change within one tick of the clock leaves the time as it is


class UpwardSearchGuard(Resource[Holder]):
    """Refuses to start a process below a project. Sandboxes and containers do not see one."""

    def __init__(self, work: Path, volumes: Path) -> None:
        self._above_work, self._above_volumes = tuple(work.parents), tuple(volumes.parents)
        self._clean: dict[Path, int] = {}  # the change times at which folders held no project

    def acquire(self, holder: Holder) -> None:
        """Raises `CannotStart`."""
        spec = holder.order.spec
        if spec.isolation != "process":
            return
        for folder in self._above_work + (self._above_volumes if spec.volumes else ()):
            changed_ns = folder.stat().st_ctime_ns
            if self._clean.get(folder) == changed_ns:
                continue
            if (path := project_file_in(folder)) is not None:
                raise CannotStart(
                    f"{path} is above this job's folders, where its tools could find it and change "
                    "your files",
                    hint="remove it, or restart `titan up` or the worker; if that does not help, "
                    f"give it a --data outside {folder}",
                )
            if time.time_ns() - changed_ns > _SETTLED_NS:
                self._clean[folder] = changed_ns
