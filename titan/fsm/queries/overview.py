"""The cluster at a glance, for people who watch it: what goes on, and what needs them.

Asked every second by whoever looks, so nothing here goes through all jobs of a large run.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from itertools import chain, islice
from typing import Final

from titan.api.fleet import Overview
from titan.api.jobs import JobView
from titan.api.states import JobState
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.queries.views import job_view, run_view, worker_view
from titan.fsm.state.model import Job, Run, State, Worker
from titan.ids import RunId
from titan.limits import OVERVIEW_JOBS_MAX, OVERVIEW_RUNS_MAX, OVERVIEW_WORKERS_MAX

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


def overview(state: State) -> Overview:
    """Build the overview, except for the part about a single run."""
    online = [worker for worker in state.workers.values() if worker.online]
    return Overview(
        workers_online=len(online),
        slots=sum(worker.slots for worker in online),
        busy=sum(min(worker.slots, worker.busy) for worker in online),
        runs=tuple(run_view(state, run) for run in islice(_runs(state), OVERVIEW_RUNS_MAX)),
        workers=tuple(
            worker_view(state, worker, held_max=_HELD_MAX)
            for worker in heapq.nsmallest(OVERVIEW_WORKERS_MAX, state.workers.values(), key=_rank)
        ),
    )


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


def _runs(state: State) -> Iterator[Run]:
    """Return the live runs and then the finished ones, each newest first."""
    live = (run for run in reversed(state.runs.values()) if not run.ended_ms)
    over = (run for run in reversed(state.runs.values()) if run.ended_ms)
    return chain(live, over)


def _on_workers(state: State, run: Run) -> Iterator[Job]:
    for attempt in state.attempts.values():
        if attempt.run == run.id:
            yield run.jobs[attempt.job]


def _rank(worker: Worker) -> tuple[bool, int, str]:
    return worker.online and worker.mode == "open", -len(worker.live), worker.id
