"""Advice about a finished run, for programs that wait for it."""

from __future__ import annotations

from titan.api.runs import RunView
from titan.common.user_log import warn


def log_hint(run: RunView) -> None:
    """Log the run's hint, if it has one, once."""
    if run.hint:
        warn("run_hint", f"run {run.id}: {run.hint}")
