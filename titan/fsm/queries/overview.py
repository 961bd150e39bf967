"""The cluster at a glance, for people who watch it: what goes on, and what needs them.

Asked every second by whoever looks, so nothing here goes through all jobs of a large run.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from typing import Final

from titan import limits
from titan.api.fleet import Overview
from titan.api.jobs import JobView
from titan.api.states import JobState
from titan.api.workers import WorkerView
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.kernel.slices import Sliced
from titan.fsm.queries.views import job_view, worker_view
from titan.fsm.state.model import Job, Run, State, Worker
from titan.ids import RunId, WorkerId
from titan.limits import OVERVIEW_JOBS_MAX, OVERVIEW_WORKERS_MAX

_LOOKED_THROUGH_MAX: Final = 2_000  # jobs of a run; of a larger one only those on workers are told
_HELD_MAX: Final = 4  # jobs named of a worker
_FIRST: Final = {
    state: rank
    for rank, state in enumerate(
        (
            JobState.WAITING,
            JobState.RUNNING,
            JobState.DEAD,
            JobState.FAILED,
            JobState.PENDING,
            JobState.CANCELLED,
            JobState.SKIPPED,
            JobState.COMPLETED,
        )
    )
}


def of_workers(current: Callable[[], State]) -> Sliced[Overview]:
    """Build the overview without its runs. The state may change between slices."""
    workers, size = list(current().workers.values()), limits.WORKERS_PER_TURN
    online = slots = busy = 0
    first: list[tuple[bool, int, WorkerId]] = []
    for count, worker in enumerate(workers, start=1):
        if worker.online:
            online, slots = online + 1, slots + worker.slots
            busy += min(worker.slots, worker.busy)
        first.append(_rank(worker))
        if count % size == 0:
            first = sorted(first)[:OVERVIEW_WORKERS_MAX]
            yield ()
    views, state = list[WorkerView](), current()
    for count, (_, _, name) in enumerate(sorted(first)[:OVERVIEW_WORKERS_MAX], start=1):
        if name in state.workers:
            views.append(worker_view(state, state.workers[name], held_max=_HELD_MAX))
        if count % size == 0:
            yield ()
            state = current()
    return Overview(workers_online=online, slots=slots, busy=busy, runs=(), workers=tuple(views))


def jobs_of(state: State, name: RunId) -> tuple[JobView, ...]:
    """Return the jobs of a run that the overview shows first."""
    run = state.runs.get(name)
    if run is None:
        return ()
    is_large = len(run.jobs) > _LOOKED_THROUGH_MAX
    found = _on_workers(state, run) if is_large else run.jobs.values()
    reasons = Reasons(state)
    first = heapq.nsmallest(OVERVIEW_JOBS_MAX, found, key=lambda job: (_FIRST[job.state], job.seq))
    return tuple(job_view(run, job, reasons=reasons) for job in first)


def _on_workers(state: State, run: Run) -> Iterator[Job]:
    for attempt in state.attempts.values():
        if attempt.run == run.id:
            yield run.jobs[attempt.job]


def _rank(worker: Worker) -> tuple[bool, int, WorkerId]:
    return worker.online and worker.mode == "open", -len(worker.live), worker.id
