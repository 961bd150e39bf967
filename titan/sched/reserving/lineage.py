"""The running tasks above a job: the one that has added it or submitted its run, that one's, and so on.

They may be waiting for it, each in a process of its own. So it goes before work that has not begun: a tree
is walked depth first, and few of its processes exist at once.
"""

from __future__ import annotations

from collections.abc import Iterator

from titan.fsm.state.model import Job, Run, State
from titan.ids import JobId, RunId
from titan.limits import LINEAGE_DEPTH_MAX


def tasks_above(state: State, run: Run, job: Job) -> Iterator[Job]:
    """Nearest first. Those that have ended are passed over: one above them may wait for their work."""
    for _ in range(LINEAGE_DEPTH_MAX):
        if job.added is not None:
            job = run.jobs[job.added.by]
        else:
            upper = state.runs.get(run.parent_run or run.caller_run)
            task = None if upper is None else upper.jobs.get(run.parent_job or run.caller_job)
            if upper is None or task is None:
                return
            run, job = upper, task
        if job.live and job.id not in run.services:
            yield job


def keys_above(state: State, key: tuple[RunId, JobId]) -> Iterator[tuple[RunId, JobId]]:
    """The same by run and id."""
    job = state.job(*key)
    for task in () if job is None else tasks_above(state, state.runs[key[0]], job):
        yield state.attempts[task.live].run, task.id
