"""Ending or holding a service job on an order."""

from __future__ import annotations

from titan.api.states import JobState
from titan.fsm.jobs import attempts
from titan.fsm.jobs import lifecycle as jobs
from titan.fsm.kernel.handlers import Turn
from titan.fsm.state.model import Job, Run
from titan.ids import RunId
from titan.limits import DURATION_MS_MAX
from titan.spec.version_gates import Since


def end_service(turn: Turn, run: Run, job: Job, *, to: JobState, reason: str) -> None:
    """End it, whatever it does now. Its worker kills all of its processes."""
    if job.live:
        attempts.revoke(turn, turn.state.attempts[job.live], cause="stopped")
    else:
        jobs.withdraw(turn, run, job)
    jobs.end(turn, run, job, to=to, reason=reason)
    jobs.settle(turn, run, [job])
    jobs.refresh_run(turn, run)


def end_replaced(turn: Turn, run: Run, job: Job, *, by: RunId) -> None:
    """End it because a newer version has taken over. Its clients follow that one."""
    if turn.state.version >= Since.REPLACED_SERVICES:
        run.services[job.id].is_replaced = True
    end_service(turn, run, job, to=JobState.COMPLETED, reason=f"replaced by run {by}")


def hold(turn: Turn, run: Run, job: Job, *, reason: str, cause: str = "replaced") -> None:
    """Stop a replica, and start no other attempt of it until it is admitted."""
    service = run.services[job.id]
    service.out_ms = service.out_ms or turn.at.now_ms
    if job.live:
        attempts.revoke(turn, turn.state.attempts[job.live], cause=cause)
        jobs.give_back(turn, run, job, delay_ms=DURATION_MS_MAX)
    elif not job.waiting_for and not job.unpaid:
        jobs.hold_again(turn, run, job, delay_ms=DURATION_MS_MAX)
    if job.state is JobState.PENDING:
        job.reason = reason
