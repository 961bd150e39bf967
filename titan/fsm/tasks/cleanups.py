"""Lets a cancelled task record its compensations. Owns `State.cleanups`.

A running task is cancelled at once, like any job. Its closed attempt may still record compensations, and
nothing else, until its process must have ended or the job is reopened.

A task without a process can be *woken* instead (`jobs/cancel.py`). It stays live for one more attempt,
which replays up to its wait and may begin nothing but compensations. It then ends as cancelled.
"""

from __future__ import annotations

from typing import Final

from titan.api.base import Command
from titan.api.steps import (
    CLEANUP_AFTER_STEPS,
    COMPENSATION_ENTRY,
    DEAD_END,
    DIVERGED,
    STOP_ENTRY,
    RecordStep,
)
from titan.errors import StateLost
from titan.fsm.kernel import timers
from titan.fsm.kernel.handlers import Turn
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.results.callers import has_steps, progress_of, replays, steps_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.sharing.object_lines import wanted_by
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Attempt, Cleanup, Job, Run, State
from titan.fsm.state.watched import read_only
from titan.fsm.tasks.call_records import error_of
from titan.ids import AttemptId
from titan.limits import CLEANUP_MARGIN_MS, STOP_ASSUMED_MS
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since

_UNFINISHED: Final = "cancelled; its cleanup did not finish"
ONLY_CLEANUP: Final = Rejected(
    "attempt_not_live", "the job was cancelled, and can only run steps that declare undoes"
)


def allow(turn: Turn, run: Run, job: Job) -> None:
    """Remember the job's live attempt, which is about to be cancelled, if it has steps to undo."""
    state = turn.state
    if state.version >= Since.CLEANUPS and has_steps(state, run, job):
        stop_ms = decode_spec(job).stop_timeout_ms or STOP_ASSUMED_MS
        until_ms = turn.at.now_ms + stop_ms + CLEANUP_MARGIN_MS
        state.cleanups[job.live] = Cleanup(attempt=state.attempts[job.live], until_ms=until_ms)
        timers.set_timer(state, timers.CLEANUP, str(job.live), due_ms=until_ms)


def expire(turn: Turn, key: tuple[str, ...]) -> None:
    del turn.state.cleanups[AttemptId(int(key[0]))]


def job_is_reopened(state: State, run: Run, job: Job) -> None:
    """A rerun supersedes the cancelled attempt."""
    if job.history:
        state.cleanups.pop(job.history[-1].attempt, None)
    if run.inputs is not None:
        run.inputs.woken.pop(job.id, None)


def cancelled_attempt(state: State, number: AttemptId) -> Attempt | None:
    """Return the closed attempt, if it may still clean up. Retention may have deleted its run."""
    found = state.cleanups.get(number)
    return found.attempt if found is not None and found.attempt.run in state.runs else None


def admits(state: State, command: Command, *, attempt: AttemptId) -> bool:
    """Return whether the command takes effect although its attempt is not live."""
    is_compensation = type(command) is RecordStep and command.cleans_up
    return is_compensation and cancelled_attempt(state, attempt) is not None


def is_woken(run: Run, job: Job) -> bool:
    """Return whether the job is cancelled, and is only live in order to clean up."""
    return run.inputs is not None and job.id in run.inputs.woken and not job.state.is_over


def has_turned_back(state: State, run: Run, job: Job) -> bool:
    """Return whether the job was stopped and has begun to undo its steps, so that it cannot go on."""
    progress = progress_of(run, job) if state.version >= Since.RERUN_CLEANUPS else None
    if progress is None or job.id in state.checkpoints.get(run.id, ()):
        return False
    return any(entry.startswith(STOP_ENTRY) for entry in progress.history)


def is_dead_end(state: State, run: Run, job: Job) -> bool:
    """Return whether a rerun of the job would fail as its last attempt has, unless it starts over."""
    progress = progress_of(run, job)
    if progress is None or job.id in state.checkpoints.get(run.id, ()):
        return False
    return replays(state, run, job, progress) and (
        progress.history.get(DEAD_END) == b"%d" % job.attempts
        or any(entry.startswith(STOP_ENTRY) for entry in progress.history)
        or CLEANUP_AFTER_STEPS in steps_of(state, run, job)
    )


def instead_of_rerun(state: State, run: Run, job: Job) -> tuple[str, ...]:
    """Return the command that helps if the job has met a lost object, or has not replayed."""
    code, progress = error_of(job).code, progress_of(run, job)
    if code == StateLost.code and job.features & Feature.OBJECT:
        name = wanted_by(job).name
        row = state.keyed_objects.get(qualified(run.namespace, name))
        # Otherwise it has been closed since, and the name may belong to a new object.
        is_same = row is not None and (row.run == run.id or row.version < job.history[-1].attempt)
        if row is not None and is_same and row.version and row.state is None:
            return "objects", "close", name
    if progress is None or progress.checks_replay:
        return ()
    if code == "replay_diverged" or progress.history.get(DIVERGED) == b"%d" % job.attempts:
        return "rerun", run.id, "--start-over"
    return ()


def outcome(state: State, run: Run, job: Job, *, cause: str) -> str:
    """Return the reason of a woken job whose attempt has ended with this cause."""
    if cause not in ("", "call_failed") or owes(state, run, job, kind=STOP_ENTRY):
        return _UNFINISHED
    progress = progress_of(run, job)
    has_begun = progress and any(key.startswith(STOP_ENTRY) for key in progress.history)
    return "cancelled; it has cleaned up" if has_begun else "cancelled; it ran no compensation"


def owes(state: State, run: Run, job: Job, *, kind: str = COMPENSATION_ENTRY) -> bool:
    """Return whether the job has begun a compensation with such an entry, and not recorded it."""
    progress, recorded = progress_of(run, job), steps_of(state, run, job)
    entries = () if progress is None else progress.history
    enclosing = {step.above for step in recorded.values()}  # The cancellation passes through them.
    begun = (key.removeprefix(kind) for key in entries if key.startswith(kind))
    return any(key not in recorded and key not in enclosing for key in begun)


def unfinished(run: Run) -> list[Job]:
    """Return the woken jobs that have ended without finishing their cleanup."""
    woken = map(read_only(run.jobs).get, run.inputs.woken) if run.inputs else ()
    return [job for job in woken if job is not None and job.reason == _UNFINISHED]
