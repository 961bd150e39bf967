"""Where a task with `setup` or `keep_warm` probably has an idle process: a ranker, never a condition.

A call leaves its process on its worker, so nobody has to report anything. A new leader starts without
this knowledge, and relearns it from its first placements.
"""

from __future__ import annotations

from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Job, Run, State
from titan.ids import JobId, RunId, WorkerId
from titan.limits import WARM_PLACES_MAX, WARM_TASKS_MAX
from titan.spec.warm_calls import setup_key

_Place = tuple[WorkerId, RunId, JobId]  # a process: its worker and its latest call


class WarmProcesses:
    """Ask `idle` for a call's workers, then tell `placed` where it went."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._places: dict[tuple[object, ...], list[_Place]] = {}
        self._asked: list[_Place] = []
        self._idle: dict[WorkerId, _Place] = {}

    def idle(self, run: Run, job: Job) -> list[WorkerId]:
        """The workers with an idle process for this call, the most recently used first."""
        spec = decode_spec(job)
        assert spec.call is not None
        key = run.namespace, spec.bundle or run.bundle, setup_key(spec.call) or spec.call.name
        self._asked = self._places[key] = self._places.pop(key, [])
        if len(self._places) > WARM_TASKS_MAX:
            del self._places[next(iter(self._places))]
        self._idle = {}
        for place in self._asked[::-1]:
            last = self._state.job(*place[1:])
            if last is job or (last is not None and last.state.is_over):
                if last is job or self._state.now_ms - last.ended_ms <= spec.call.keep_warm_ms:
                    self._idle.setdefault(place[0], place)
                else:
                    self._asked.remove(place)
            elif last is None:
                self._asked.remove(place)
        return list(self._idle)

    def placed(self, run: Run, job: Job, worker: WorkerId) -> None:
        """The call that was last asked about goes to this worker."""
        if worker in self._idle:
            self._asked.remove(self._idle[worker])
        self._asked.append((worker, run.id, job.id))
        del self._asked[:-WARM_PLACES_MAX]
