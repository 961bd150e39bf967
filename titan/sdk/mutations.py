"""`Graph`, which `runs.graph` returns, and what a rerun has restarted."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from titan.api.jobs import JobView
from titan.api.mutations import (
    VertexView,
)


class Graph(NamedTuple):
    """A run's DAG at one revision, in submission order. Job states are the current ones."""

    revision: int
    jobs: tuple[VertexView, ...]


def started_again(before: Iterable[JobView], after: Iterable[JobView]) -> list[str]:
    """The IDs of the jobs that had ended before a rerun, and that it restarted."""
    ended = {job.id: job.ended_ms for job in before if job.ended_ms}
    return [job.id for job in after if ended.get(job.id, job.ended_ms) != job.ended_ms]
