"""Tells running jobs that the cluster is unreachable: see `titan/files/outage_marker.py`."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from titan.files.outage_marker import NAME

_PERIOD_MS: Final = 2_000  # longer than an election, much shorter than a client's deadline


class OutageMarkers:
    """`folders` returns the folders with the output files of running attempts."""

    def __init__(self, folders: Callable[[], list[Path]]) -> None:
        self._folders = folders
        self._due_ms: int | None = None

    def disconnected(self, *, now_ms: int) -> None:
        """Called repeatedly while the worker has jobs and no leader."""
        if self._due_ms is not None and now_ms < self._due_ms:
            return
        for folder in () if self._due_ms is None else self._folders():
            with contextlib.suppress(OSError):  # O_EXCL follows no link that a job has put there
                os.close(os.open(folder / NAME, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644))
        self._due_ms = now_ms + _PERIOD_MS

    def connected(self) -> None:
        """Remove the markers, including those of an earlier worker process."""
        self._due_ms = None
        for folder in self._folders():
            with contextlib.suppress(OSError):
                (folder / NAME).unlink()
