"""Which tasks have gone on with the outcome of a call. No edge says so: they read it while they ran.

Such a call cannot run again by itself, because their results would remain those of the old outcome.
Changes nothing.
"""

from __future__ import annotations

from collections.abc import Container

from titan.api.states import SUSPENDED, JobState
from titan.fsm.jobs.retry_policy import decode_spec
from titan.fsm.jobs.tolerance import FAILURES
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.watched import read_only
from titan.ids import JobId
from titan.spec.tolerance import CALLER
from titan.spec.version_gates import Since


def is_future(job: Job) -> bool:
    """Whether a task has made the call with `submit` or `map`, and so ends after it."""
    return job.added is not None and decode_spec(job).allow_failure == CALLER


def has_futures(run: Run, task: Job) -> bool:
    """Whether it has made calls, in a program that does not rely on them never running twice."""
    progress = None if run.inputs is None else run.inputs.progress.get(task.id)
    return progress is not None and progress.has_futures


def is_below_submit(run: Run, job: Job) -> bool:
    """Whether it, or a task above it, is a call from `submit` or a saved task."""
    while True:
        call = decode_spec(job).call
        if is_future(job) or (call is not None and (call.returns_plain or call.takes_parameters)):
            return True
        if job.added is None:
            return False
        job = read_only(run.jobs)[job.added.by]


def is_left_behind(run: Run, job: Job) -> bool:
    """Whether it is a call whose task has started over since."""
    if job.added is None or run.inputs is None:
        return False
    progress = run.inputs.progress.get(job.added.by)
    made_in = max(job.added.attempt, job.added.reopened_in)
    is_earlier = progress is not None and progress.has_futures and made_in < progress.first_attempt
    return is_earlier and decode_spec(job).call is not None


def why_used(state: State, run: Run, job: Job, *, rerun: Container[JobId] = ()) -> Rejected | None:
    """Why the job cannot run again. `rerun`: the jobs that would with it."""
    if state.version < Since.USED_CALLS:
        return None
    if job.added is not None and is_future(job):
        task = read_only(run.jobs)[job.added.by]
        has_steps = task.id in state.steps.get(run.id, ())
        if task.state in FAILURES and task.id not in rerun and not has_steps:
            why = f"job '{task.id}' has failed, and would make '{job.id}' anew; rerun '{task.id}'"
            return Rejected("not_ready", why)
    top, is_covered = job, True
    while (caller := _user_of(run, top)) is not None:
        top, is_covered = caller, is_covered and caller.id in rerun
    if is_covered:
        return None
    how = "has used the result of" if job.state is JobState.COMPLETED else "has gone on without"
    return Rejected("not_ready", f"job '{top.id}' {how} '{job.id}'; rerun '{top.id}' instead")


def without_futures(state: State, run: Run, rerun: list[JobId]) -> list[JobId]:
    """The jobs to rerun, less those that a task among them submits again when their turn has come."""
    if state.version < Since.ORDERED_CALLS or not run.is_grown:
        return rerun
    jobs, names = read_only(run.jobs), dict.fromkeys(rerun)
    return [
        name
        for name in rerun
        if (added := jobs[name].added) is None
        or added.by not in names
        or not (has_futures(run, jobs[added.by]) and decode_spec(jobs[name]).call is not None)
    ]


def is_made_anew(state: State, run: Run, job: Job, *, rerun: Container[JobId]) -> bool:
    """Whether it is a call below a task that is rerun, and that has no steps to replay."""
    while job.added is not None and decode_spec(job).call is not None:
        job = read_only(run.jobs)[job.added.by]
        if job.id in rerun and has_futures(run, job) and job.id not in state.steps.get(run.id, ()):
            return True
    return False


def is_dropped(run: Run, job: Job) -> bool:
    """Whether a cancelled job is a future, or a call below one, that its task has gone on without."""
    jobs = read_only(run.jobs)
    while job.added is not None:
        caller = jobs[job.added.by]
        if caller.state is not JobState.CANCELLED:
            return _has_outcome(run, caller) and is_future(job)
        job = caller
    return False


def _user_of(run: Run, job: Job) -> Job | None:
    if job.added is None:
        return None
    caller = read_only(run.jobs)[job.added.by]
    if run.tolerated.get(job.id) == caller.id:
        return caller
    if job.state is JobState.CANCELLED:
        return caller if is_dropped(run, job) else None
    # The failure of a call that is no future fails the run, although its caller may have caught it.
    is_caught = job.state in FAILURES and job.ended_ms >= _began_ms(caller)
    if not (is_caught or _has_outcome(run, job)) or decode_spec(job).call is None:
        return None
    if caller.live:  # of its other calls, it may be the one that asks for the rerun
        return caller if is_future(job) and _has_outcome(run, job) else None
    return caller if _has_outcome(run, caller) and job.ended_ms <= caller.ended_ms else None


def _began_ms(task: Job) -> int:
    """When it last started other than after a suspension. It repeats the calls that failed earlier."""
    began_ms = 0
    for number, one in enumerate(reversed(task.history)):
        if number and one.cause != SUSPENDED:
            break
        began_ms = one.assigned_ms
    return began_ms


def _has_outcome(run: Run, job: Job) -> bool:
    """Whether it has ended in a way that the run accepts."""
    return job.state is JobState.COMPLETED or job.id in run.tolerated
