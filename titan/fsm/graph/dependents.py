"""Notes that a job has ended on which other runs depend, and finds the dependencies of a detached call.

As with sub-runs, a command reaches no further than its own run. A timer that is due at once passes the
outcome on (`jobs/dependencies.py`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from titan.api.states import JobState
from titan.fsm.kernel import timers
from titan.fsm.kernel.handlers import Turn
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run
from titan.fsm.state.watched import read_only
from titan.ids import JobId, RunId

RUNS_AFTER_FAILURE: Final = ("all_done", "any_failed")


def jobs_ended(turn: Turn, run: RunId, names: Iterable[JobId]) -> None:
    """Set the timers for those of these jobs that have dependents."""
    awaited = turn.state.dependents[run]
    for name in names:
        if (dependents := awaited.get(name)) is not None and not dependents.due_ms:
            dependents.due_ms = turn.at.now_ms
            timers.set_timer(turn.state, timers.DEPENDENTS, run, name, due_ms=dependents.due_ms)


def detached_call_of(run: Run, job: Job) -> Job | None:
    """Return the detached call if the job is a dependency of that call alone."""
    if not (run.is_detached and job.features & Feature.DEPENDENCY) or job.parents:
        return None
    call = next(iter(read_only(run.jobs).values()))
    return call if len(job.children) == 1 and job.children[0] == call.id else None


def to_rerun_with_call(run: Run) -> list[JobId]:
    """Return the skipped dependencies that a detached call needs for its repair.

    A handler that only follows a failure keeps that failure, even if its source was repaired since.
    """
    jobs = read_only(run.jobs)
    call = next(iter(jobs.values()))
    only_follows = call.trigger in RUNS_AFTER_FAILURE and not call.features & Feature.TAKES_RESULTS
    if only_follows or not call.state.is_over or call.state is JobState.COMPLETED:
        return []
    parents = map(jobs.__getitem__, call.parents)
    return [job.id for job in parents if job.upstream_failed and job.features & Feature.DEPENDENCY]
