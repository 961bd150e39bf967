"""Tools for testing pipelines and tasks: a local cluster, local calls, `task_context` and `replay`."""

from titan import _refuse_windows

_refuse_windows()

# ruff: noqa: E402
from titan.testing.calls import LocalCall, LocalCalls, local_calls
from titan.testing.cluster import TitanCluster
from titan.testing.replayer import Replayed, ReplayFailed, replay
from titan.testing.task import FakeTask, task_context

__all__ = [
    "FakeTask",
    "LocalCall",
    "LocalCalls",
    "ReplayFailed",
    "Replayed",
    "TitanCluster",
    "local_calls",
    "replay",
    "task_context",
]
