"""Groups detached calls by task, so that thousands of them do not fill the lists of runs."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from itertools import islice

from titan.api.activity import DetachedTask, ListDetachedTasks
from titan.fsm.activity.scan import Scan
from titan.fsm.state.model import Run, State
from titan.limits import LIST_PAGE_MAX


class DetachedScan(Scan[ListDetachedTasks, list[DetachedTask]]):
    """Answers `ListDetachedTasks`."""

    def __init__(self, _query: ListDetachedTasks) -> None:
        self._calls: dict[str, Counter[str]] = defaultdict(Counter)
        self._last_ms: dict[str, int] = {}

    def add(self, runs: Iterable[Run]) -> None:
        """Count the detached calls by task and state."""
        for run in runs:
            if run.is_detached:
                self._calls[run.name][run.state.value] += 1
                self._last_ms.setdefault(run.name, run.created_ms)

    def answer(self, _state: State) -> list[DetachedTask]:
        """List the tasks, beginning with the one that was called last."""
        return [
            DetachedTask(name=name, calls=dict(calls), last_ms=self._last_ms[name])
            for name, calls in islice(self._calls.items(), LIST_PAGE_MAX)
        ]
