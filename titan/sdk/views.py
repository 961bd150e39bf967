"""`RunChange`, which a watch yields, and the filters of runs by their labels."""

from __future__ import annotations

from typing import NamedTuple

from titan.api.jobs import JobView
from titan.api.runs import RunView


class RunChange(NamedTuple):
    """A run's current state and the jobs that changed. The first update has all jobs."""

    run: RunView
    jobs: tuple[JobView, ...]
