"""Tools for testing pipelines and tasks: the `titan_cluster` fixture, `task_context` and `replay`."""

from titan import _refuse_windows

_refuse_windows()

# ruff: noqa: E402
from titan.testing.cluster import TitanCluster
from titan.testing.replayer import Replayed, ReplayFailed, replay
from titan.testing.task import FakeTask, task_context

__all__ = ["FakeTask", "ReplayFailed", "Replayed", "TitanCluster", "replay", "task_context"]
