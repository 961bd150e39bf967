"""Bounds how long a reservation keeps capacity idle: when running jobs stall, and while a rate has no room.

A running job may be polling for a queued one, which Titan cannot see. So if the jobs in a reservation's way
have no valid estimate and none of them ends, every job may pass until one does. Each time that happens the
next stall must last twice as long, so jobs that are merely slow cannot starve the reserved job.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from titan import limits
from titan.fsm.sharing import rates
from titan.fsm.state.model import State
from titan.sched.hold import JobKey
from titan.sched.ready.lane import Lane
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.reserving.backfill import Window


class IdleLimit(msgspec.Struct):
    """Of one reservation. Fields are replaced, never changed in place, so a shallow copy is a snapshot."""

    is_stalled: bool = False  # every job may pass
    was_used: bool = False  # one has, since the last progress
    rate_open_ms: int = (
        0  # jobs that take less may pass: the reserved job's rate has no room before
    )
    _stall_ms: int = limits.RESERVATION_STALL_MS
    _progress_ms: int = 0
    _watched: dict[JobKey, int] = {}  # with the attempt that took the capacity then
    _rate_at_ms: int = 0
    _rate_misses: int = 0
    _give_up_at_ms: int = 0

    def update(
        self, state: State, job: ReadyJob, windows: Collection[Window], *, now_ms: int
    ) -> None:
        """Look at what the reserved job waits for. Call it whenever its windows are computed."""
        if not self._watched or any(_attempt(state, k) != was for k, was in self._watched.items()):
            self._stall_ms *= 2 if self.was_used else 1
            self.was_used, self._progress_ms = False, now_ms
            self._watched = {key: _attempt(state, key) for one in windows for key in one.watched}
        is_known = all(one.is_known for one in windows)
        self.is_stalled = not is_known and now_ms - self._progress_ms >= self._stall_ms
        # Jobs that overrun make it miss its turn at the rate, so each miss halves what may pass.
        if 0 < self._rate_at_ms <= now_ms and not any(one.open_ms for one in windows):
            self._rate_misses += 1
        self._rate_at_ms = _rate_at_ms(state, job, now_ms=now_ms)
        self.rate_open_ms = max(0, self._rate_at_ms - now_ms) >> self._rate_misses

    def may_keep(self, lane: Lane, *, now_ms: int) -> bool:
        """False once the reserved job, queued in `lane`, has waited a whole period for its rate limit:
        jobs with an earlier turn are using that up."""
        if not isinstance(lane.limit, tuple):
            self._give_up_at_ms = 0
            return True
        if not self._give_up_at_ms:
            period_ms = max(window[2] for window in lane.limit)
            self._give_up_at_ms = now_ms + period_ms + limits.RESERVATION_REVIEW_MS
        return now_ms < self._give_up_at_ms


def _attempt(state: State, key: JobKey) -> int:
    """The job's attempt; 0 if it has none, or lends its slot."""
    job = state.job(*key)
    return job.live if job and job.live and state.attempts[job.live].lent is None else 0


def _rate_at_ms(state: State, entry: ReadyJob, *, now_ms: int) -> int:
    job = state.job(entry.run, entry.job)
    costs = [] if job is None else rates.costs_of(state, state.runs[entry.run], job)
    return max([rates.free_at_ms(state, cost, now_ms=now_ms) for cost in costs], default=0)
