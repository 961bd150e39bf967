"""What a claim on concurrency keys inherits from the runs and jobs that enclose it. Read-only."""

from __future__ import annotations

from collections.abc import Iterator

from titan.fsm.jobs.retry_policy import decode_spec
from titan.fsm.state.model import Run, State
from titan.fsm.state.sharing import WHOLE_RUN, KeyClaim
from titan.ids import JobId
from titan.spec.version_gates import Since


def _scopes(state: State, run: Run, job: JobId) -> Iterator[tuple[Run, JobId]]:
    """The job, its run, the job that is waiting for that sub-run, and so on to the top."""
    while state.version >= Since.KEY_LINEAGE:
        if job:
            yield run, job
        yield run, WHOLE_RUN
        parent = state.job(run.parent_run, run.parent_job)
        if parent is None or parent.state.is_over:
            return
        run, job = state.runs[run.parent_run], parent.id


def holder_above(state: State, run: Run, job: JobId, *, key: str) -> KeyClaim | None:
    """The nearest enclosing run or job that holds or has borrowed the key."""
    for above, name in _scopes(state, run, job):
        claim = state.claimants.get((above.id, name))
        if claim is not None and (
            key in claim.borrowed or any(one.key == key for one in claim.limits[: claim.held])
        ):
            return claim
    return None


def is_backfill(state: State, run: Run) -> bool:
    """Whether the run, or one that encloses it, was started by a backfill."""
    return any(above.is_backfill for above, _ in _scopes(state, run, WHOLE_RUN))


def is_rerun(state: State, run: Run, job: JobId) -> bool:
    """Whether the job or run, or one that encloses it, was reopened after it had ended."""
    return any(
        name in above.reopened or (name and _origin(above, name) in above.reopened)
        for above, name in _scopes(state, run, job)
        if above.reopened
    )


def _origin(run: Run, name: JobId) -> JobId:
    """The `foreach` job or the task that created the job; otherwise the job itself."""
    job = run.jobs[name]
    return decode_spec(job).instance_of or (name if job.added is None else job.added.by)
