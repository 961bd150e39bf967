"""New code for a detached call that has not started, or that waits for a retry with nothing to lose.

It keeps its place in the queue, its delay and its count of retries. `kept_steps.py` moves the others.
"""

from __future__ import annotations

from collections.abc import Iterable

from titan.api.repairs import RepairRun
from titan.api.states import JobState
from titan.fsm.inputs import code
from titan.fsm.kernel.events import JobReady
from titan.fsm.kernel.handlers import Turn
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.results.callers import has_steps
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Run, State, is_ready
from titan.fsm.state.watched import read_only
from titan.ids import Digest, JobId
from titan.spec.version_gates import Since


def movable(state: State, run: Run, cmd: RepairRun) -> list[JobId]:
    """Return the run's call if the repair gives it other code while it waits."""
    if cmd.code is None or not run.is_detached:
        return []
    call = next(iter(read_only(run.jobs).values()))
    if call.state is not JobState.PENDING or (cmd.jobs and call.id not in cmd.jobs):
        return []
    loses_checkpoint = run.id in state.checkpoints and state.version < Since.KEPT_PROGRESS
    has_progress = run.is_grown or run.suspended or has_steps(state, run, call) or loses_checkpoint
    spec = decode_spec(call)
    is_other = code.follows_run(run, call, spec) and code.bundle_of(run, spec) != cmd.code.bundle
    return [call.id] if is_other and not has_progress else []


def why_unmoved(run: Run, *, bundle: Digest) -> Rejected:
    """Explain why an active run without failures gets no new code."""
    live = (job for job in read_only(run.jobs).values() if not job.state.is_over)
    if all(code.bundle_of(run, decode_spec(job)) == bundle for job in live):
        return Rejected("same_code", f"run {run.id} already has this code")
    if JobState.RUNNING in run.counts or not (run.is_detached or run.suspended):
        return Rejected("already_started", "it is in progress, and keeps its code")
    return Rejected(
        "already_started", "it has recorded work, and takes new code only with --keep-steps"
    )


def move(turn: Turn, run: Run, calls: Iterable[JobId]) -> None:
    """Give the run's code to those calls, after it has been replaced."""
    for job in map(run.jobs.__getitem__, calls):
        if code.attempt_in_progress(run, job):
            code.move(run, job)
        if is_ready(job):  # The planner places calls by their code.
            turn.events.append(JobReady(run.id, job.id))
