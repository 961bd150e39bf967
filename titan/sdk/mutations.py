"""`Graph`, which `runs.graph` returns, and what a rerun has restarted."""

from __future__ import annotations

from typing import NamedTuple

from titan.api.mutations import (
    VertexView,
)


class Graph(NamedTuple):
    """A run's DAG at one revision, in submission order. Job states are the current ones."""

    revision: int
    jobs: tuple[VertexView, ...]
