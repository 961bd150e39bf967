"""Classifies one detached call: its phase, since when it is due, and the group of its failure.

Only readers use this, so a change needs no version gate, but it does need a new history index.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import blake2b
from typing import Final, NamedTuple

import msgspec

from titan.api.states import JobState, RunState
from titan.api.tasks import DELAYED, RETRYING, RUNNING, WAITING, FailureGroup
from titan.fsm.activity.summaries import failed_jobs
from titan.fsm.jobs.lifecycle import retry_delay_ms
from titan.fsm.rules.retry_policy import may_be_timed, policy_of
from titan.fsm.state.inputs import BLOCKED_MS
from titan.fsm.state.model import Job, Run
from titan.fsm.state.sharing import UNTIL_GRANTED_MS
from titan.fsm.tasks.call_records import raised_by
from titan.ids import JobId
from titan.limits import NOTICE_CHARS_MAX
from titan.spec.call_marks import RAISED

MINUTE_MS: Final = 60_000
FAILED_INPUT: Final = "failed input"


class Ending(NamedTuple):
    """How a call ended. `took_ms` is the duration of its last attempt, unless it has none that counts."""

    namespace: str
    task: str
    state: str
    created_ms: int
    minute: int
    took_ms: int | None
    failure: FailureGroup | None


class _Raised(msgspec.Struct):
    """The part of `titan.calls.exceptions.Raised` that names a group."""

    classes: list[tuple[str, str]]
    place: str = ""


def job_of(run: Run) -> Job:
    """Return the call itself. The run's other jobs are its inputs and the calls that it makes."""
    return next(iter(run.jobs.values()))


def phase_of(run: Run, *, now_ms: int) -> str:
    """Return one of `PHASES`."""
    if run.ended_ms:
        return run.state.value.lower()
    job = job_of(run)
    if job.waiting_for or job.state is JobState.SKIPPED:
        return DELAYED
    if job.state is not JobState.PENDING:
        return RUNNING
    if job.not_before_ms <= now_ms:
        return WAITING
    if job.id in run.suspended and job.not_before_ms == run.suspended[job.id].until_ms:
        return DELAYED
    if job.not_before_ms in (UNTIL_GRANTED_MS, BLOCKED_MS):
        return WAITING
    return RETRYING if job.retries_used else DELAYED


def due_ms(run: Run, *, now_ms: int) -> int:
    """Return since when a waiting call could have started, so that its age omits delays and backoffs."""
    job = job_of(run)
    if job.id in run.suspended:  # The state does not record when a signal woke it.
        return min(now_ms, run.suspended[job.id].until_ms)
    inputs = (run.jobs[name].ended_ms for name in job.parents)
    free_ms = max(run.created_ms, run.reopened.get(JobId(""), 0), *inputs)
    last = next((it for it in reversed(job.history) if it.cause != "retracted"), None)
    if last is None or last.ended_ms < free_ms:
        return free_ms + (policy_of(job).delay_ms if may_be_timed(job) else 0)
    backoff_ms = retry_delay_ms(run, job, policy=policy_of(job)) if job.retries_used else 0
    return min(now_ms, last.ended_ms + backoff_ms)


def ending_of(run: Run) -> Ending:
    """Describe a call that has ended."""
    history, took_ms = job_of(run).history, None
    if history and run.state is not RunState.CANCELLED:
        last = history[-1]  # A short call waits on its worker far longer than it runs.
        is_measured = last.duration_ms or last.cause in ("", "call_failed")
        took_ms = last.duration_ms if is_measured else last.ended_ms - last.assigned_ms
    state, minute = run.state.value, run.ended_ms // MINUTE_MS
    return Ending(run.namespace, run.name, state, run.created_ms, minute, took_ms, failure_of(run))


def failure_of(run: Run) -> FailureGroup | None:
    """Return a group that has only this call, or None unless it has ended as failed."""
    if run.state is not RunState.FAILED or not run.ended_ms:
        return None
    call = job_of(run)
    job = next(iter(failed_jobs(run)), call)
    error, place = (FAILED_INPUT, "") if call.upstream_failed else _error_of(job)
    return FailureGroup(
        id=blake2b(f"{error}\n{place}".encode(), digest_size=5).hexdigest(),
        error=error[:NOTICE_CHARS_MAX],
        place=place[-NOTICE_CHARS_MAX:],
        count=1,
        last_ms=run.ended_ms,
        example=run.id,
        message=job.reason[:NOTICE_CHARS_MAX],
    )


def _error_of(job: Job) -> tuple[str, str]:
    if not job.history or job.history[-1].ended_ms != job.ended_ms:
        return "not started", ""
    # The call's own process wrote these bytes.
    with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError, IndexError):
        raised = msgspec.msgpack.decode(raised_by(job).removeprefix(RAISED), type=_Raised)
        return ".".join(raised.classes[0]).removeprefix("builtins."), raised.place
    last = job.history[-1]
    return last.cause.replace("_", " ") or f"exit code {last.exit_code}", ""
