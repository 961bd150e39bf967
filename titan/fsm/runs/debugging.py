"""`titan exec`: its audit entries, and debug runs, which reconstruct a finished job.

A debug run has one job, which is scheduled like any other: it takes the original's resources and counts
against quotas. It copies nothing. Its worker is sent the original's order (`original_of`).
"""

from __future__ import annotations

from typing import Final

from titan.api.exec import NoteExec, Reconstruct
from titan.api.runs import SubmitRun
from titan.fsm.expressions.filling import filled_spec
from titan.fsm.kernel.handlers import Stamp, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.rules.job_kinds import asks_for_worker
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.runs.submit import submit_run
from titan.fsm.state.model import Job, Run, State
from titan.fsm.transient import consumers
from titan.ids import JobId
from titan.limits import DEBUG_QUEUE_TIMEOUT_MS
from titan.spec.model import JobSpec
from titan.spec.operations import ExpressionError

_SUFFIX: Final = "-debug"
_STEM_CHARS: Final = 120  # leaves room for the suffix


@handles(NoteExec)
def note_exec(state: State, cmd: NoteExec, _: Stamp) -> Outcome:
    """Changes nothing but the audit log."""
    if state.job(cmd.run, cmd.job) is None:
        return Rejected("unknown_job", f"run {cmd.run} has no job '{cmd.job}'")
    return Applied(True)


@handles(Reconstruct)
def reconstruct(state: State, cmd: Reconstruct, at: Stamp) -> Outcome:
    """Submit the debug run."""
    job = state.job(cmd.run, cmd.job)
    if job is None:
        return Rejected("unknown_job", f"run {cmd.run} has no job '{cmd.job}'")
    try:
        run, job = original_of(state, state.runs[cmd.run], job)
        spec = filled_spec(state, run, decode_spec(job))
        check_stored_inputs(state, run, job)
    except ExpressionError as why:
        return Rejected("not_ready", f"job '{cmd.job}' cannot be reconstructed: {why}")
    if (known := state.runs.get(cmd.debug_run)) is not None:
        if known.reconstructs == (run.id, job.id):
            return Applied(known.id)
        return Rejected("invalid", f"run {known.id} is not a reconstruction of '{job.id}'")
    if not asks_for_worker(job) or not job.attempts:
        return Rejected("not_ready", f"job '{job.id}' has never run on a worker")
    submission = SubmitRun(
        run=cmd.debug_run,
        name=run.name[:_STEM_CHARS] + _SUFFIX,
        jobs=(_placeholder(job, spec),),
        owner=cmd.owner,
    )
    outcome = submit_run(state, submission, at)
    if isinstance(outcome, Applied):
        debug_run = state.runs[cmd.debug_run]
        debug_run.reconstructs, debug_run.token = (run.id, job.id), cmd.token
    return outcome


def check_stored_inputs(state: State, run: Run, job: Job) -> None:
    """Raise `ExpressionError` if the job takes a transient result, which only its own run can get."""
    for name, manifest in consumers.inputs(state, run, job) if run.has_transient else ():
        if manifest.transient:
            raise ExpressionError(f"the result of '{name}' is transient")


def _placeholder(job: Job, spec: JobSpec) -> JobSpec:
    """What the scheduler needs to place the job as it placed the original."""
    return JobSpec(
        id=JobId(job.id[:_STEM_CHARS] + _SUFFIX),
        argv=(b"sh",),
        interactive=True,
        requirement=job.demand.requirement,
        resources=dict(job.demand.resources),
        priority=job.priority,
        isolation=spec.isolation,
        image=spec.image,
        retries=0,
        queue_timeout_ms=DEBUG_QUEUE_TIMEOUT_MS,
    )


def original_of(state: State, run: Run, job: Job) -> tuple[Run, Job]:
    """Return the job that this one reconstructs, or itself. Raises `ExpressionError` if that is gone."""
    if run.reconstructs is None or job.id != next(iter(run.jobs)):
        return run, job
    name, original = run.reconstructs
    found = state.job(name, original)
    if found is None or state.runs[name].namespace != run.namespace:
        raise ExpressionError(f"run {name}, which it reconstructs, has expired")
    return state.runs[name], found
