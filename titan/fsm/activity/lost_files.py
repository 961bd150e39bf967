"""Finds the tasks whose detached calls have written files that nobody keeps.

Other calls warn the program that reads their result, but a detached call may have no reader.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from titan.api.states import RunState
from titan.fsm.activity.attention import Finding, lost_files
from titan.fsm.state.model import Job, Run, State
from titan.limits import ATTENTION_FAILURE_MS
from titan.wire.attempt_details import CALL_FILES_DROPPED


class LostFiles:
    """A loss is listed as long as a failure, or until a call with other code has lost nothing."""

    def __init__(self) -> None:
        self._latest: dict[tuple[str, str], tuple[Run, Job]] = {}

    def add(self, oldest_first: Iterable[Run]) -> None:
        for run in oldest_first:
            if not run.is_detached or run.state is not RunState.COMPLETED:
                continue
            task, call = (run.namespace, run.name), next(iter(run.jobs.values()))
            if call.history and CALL_FILES_DROPPED in call.history[-1].finding:
                self._latest[task] = run, call
            elif task in self._latest and self._latest[task][0].bundle != run.bundle:
                del self._latest[task]

    def findings(self, state: State, *, now_ms: int) -> Iterator[Finding]:
        for run, call in self._latest.values():
            if run.id in state.runs and now_ms - run.ended_ms < ATTENTION_FAILURE_MS:
                yield lost_files(run, call)
