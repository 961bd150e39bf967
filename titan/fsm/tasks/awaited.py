"""Finds what a task waits for, and whether it has happened. Changes nothing."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from titan.api.states import JobState
from titan.api.waits import Wait
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.waits import Suspension
from titan.fsm.tasks.signals import oldest

_WAITS_SHOWN: Final = 3


def suspension_of(run: Run, job: Job) -> Suspension | None:
    """Return the job's suspension, unless it has since been cancelled, changed or woken by its timer."""
    found = run.suspended.get(job.id)
    return found if found is not None and found.until_ms == job.not_before_ms else None


def waits_of(state: State, run: Run, job: Job) -> tuple[Wait, ...]:
    """Return what the job's code waits for, in its process or out of it."""
    if job.live:
        loan = state.attempts[job.live].lent
        return () if loan is None or loan.recalled else loan.waits
    suspension = suspension_of(run, job)
    return () if suspension is None else suspension.waits


def has_happened(state: State, run: Run, job: Job, wait: Wait) -> bool:
    """Return whether the wait is over. A target that is gone counts, since the job will be told so."""
    if wait.signal:
        return oldest(state, run.id, job.id, wait.signal) is not None
    if wait.key:
        item = state.kv.get(wait.key)
        return (0 if item is None else item.version) != wait.version
    if not wait.run:
        return False
    other = state.runs.get(wait.run)
    if other is None or other.ended_ms or any(name not in other.jobs for name in wait.jobs):
        return True
    left = [now for name in wait.jobs if (now := other.jobs[name].state) is not JobState.COMPLETED]
    return bool(wait.jobs) and (not left or any(one.is_over for one in left))


def listed(waits: Iterable[Wait]) -> str:
    """Format the waits to follow "waits for" in a message."""
    words = list(dict.fromkeys(map(str, waits)))
    return ", ".join(words[:_WAITS_SHOWN]) + (" and more" if len(words) > _WAITS_SHOWN else "")
