"""The metrics of each task's detached calls."""

from __future__ import annotations

from collections.abc import Iterator

from titan.api.tasks import PHASES, WAITING
from titan.fsm.activity.tasks import TaskKey, TaskTotals
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import METRIC_NAMES_MAX
from titan.master.metrics.exposition import family, line


def task_series(totals: dict[TaskKey, TaskTotals], *, now_ms: int) -> Iterator[str]:
    """Yield one series at a time. If there are too many tasks, those with the longest queues are shown."""
    shown = sorted(totals, key=lambda key: (-totals[key].phases[WAITING], key))[:METRIC_NAMES_MAX]
    tasks = [(_labels(*key), totals[key]) for key in shown]
    name = "titan_task_calls"
    yield family(name, "gauge", "A task's retained detached calls, by state.", ())
    for labels, task in tasks:
        for phase in PHASES:
            yield line(name, task.phases[phase], labels | {"state": phase}) + "\n"
    name = "titan_task_oldest_wait_seconds"
    yield family(name, "gauge", "How long a task's oldest waiting call has been due.", ())
    for labels, task in tasks:
        yield line(name, task.wait_ms(now_ms) / 1000, labels) + "\n"
    name = "titan_task_duration_seconds"
    yield family(name, "gauge", "Duration of a task's calls in the last hour.", ())
    for labels, task in tasks:
        for statistic, ms in zip(("mean", "longest"), task.durations_ms(now_ms), strict=True):
            if ms is not None:
                yield line(name, ms / 1000, labels | {"statistic": statistic}) + "\n"


def _labels(namespace: str, task: str) -> dict[str, str]:
    return (
        {"task": task} if namespace == DEFAULT_NAMESPACE else {"namespace": namespace, "task": task}
    )
