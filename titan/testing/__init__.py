"""Tools for testing pipelines and tasks: the `titan_cluster` pytest fixture and `task_context`."""

from titan import _refuse_windows

_refuse_windows()

# ruff: noqa: E402
from titan.testing.cluster import TitanCluster
from titan.testing.task import FakeTask, task_context

__all__ = ["FakeTask", "TitanCluster", "task_context"]
