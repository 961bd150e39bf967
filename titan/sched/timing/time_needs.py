"""How much time a job needs on a worker with a time limit. The result is part of the job's lane.

The first rule that applies:

1. A service needs none, and neither does a job that saved progress before a worker interrupted it.
2. A job needs its estimated duration, but no more than its timeout. Without an estimate it needs its
   timeout. A preemptible job, or one with neither, needs none.

A job that was interrupted and saved nothing needs more than it had then. That ends the reruns of a job
that no worker is long enough for.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Final

import msgspec

from titan.api.states import AttemptRecord
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.records import Pool
from titan.ids import JobId, RunId
from titan.limits import TIME_NEED_MS_MIN, TIME_REVIEW_MS
from titan.sched.timing.estimates import Estimates
from titan.spec.time_limits import usable_ms

_PRECISION_BITS: Final = 5  # rounding adds at most a sixteenth


class _Timeout(msgspec.Struct, gc=False):
    timeout_ms: int = 0


_decode = msgspec.msgpack.Decoder(_Timeout).decode


def _rounded_up(span_ms: int) -> int:
    """Similar jobs share a lane, and very short ones the lane of jobs without an estimate."""
    if span_ms < TIME_NEED_MS_MIN:
        return 0
    step = 1 << (span_ms.bit_length() - _PRECISION_BITS)
    return (span_ms // step + 1) * step


def pool_time_ms(pool: Pool) -> int:
    """The time for jobs that a new worker of the pool will have; 0 if that is unlimited.

    What its last worker really had counts too: otherwise a slow start, or a limit that the other system
    sets, would have it launch worker after worker for a job that none of them can take.
    """
    planned_ms = usable_ms(pool.time_limit_ms)
    seen_ms = pool.offered_ms and max(1, pool.offered_ms - TIME_REVIEW_MS)
    return min(filter(None, (planned_ms, seen_ms)), default=0)


class TimeNeeds:
    """See the module. Does nothing until a worker or a pool has a time limit."""

    def __init__(self, state: State, estimates: Estimates) -> None:
        self._state = state
        self._estimates = estimates
        self._offers_ms: list[int] = []  # of workers and pools at the last review, sorted
        self._parents: tuple[RunId, int, dict[JobId, None]] = (RunId(""), 0, {})
        self.review_at_ms = 0
        self.is_on = any(worker.ends_ms for worker in state.workers.values()) or any(
            map(pool_time_ms, state.pools.values())
        )

    def needs_ms(self, run: Run, job: Job) -> int:
        """The time that the job needs; 0 if any worker will do."""
        if not self.is_on or job.id in run.services:
            return 0
        interrupted = _last_interruption(job) if job.history else None
        if interrupted is None:
            return self._expected_ms(run, job)
        if self._has_saved(run, job, interrupted):
            return 0
        had_ms = interrupted.ended_ms - interrupted.assigned_ms
        return max(self._expected_ms(run, job), _rounded_up(had_ms))

    def is_outdated(self, queued_ms: int, run: Run, job: Job) -> bool:
        """Whether the job's need has changed since it was queued, by enough to matter to a worker or
        a pool. Estimates change with every job that ends, and moving a long queue is expensive."""
        offers_ms = self._offers_ms
        return bisect_right(offers_ms, queued_ms) != bisect_right(
            offers_ms, self.needs_ms(run, job)
        )

    def review(self, now_ms: int) -> None:
        """Note the time that workers and pools offer now."""
        self.review_at_ms = now_ms + TIME_REVIEW_MS
        workers = self._state.workers.values()
        left_ms = (one.ends_ms - now_ms for one in workers if one.online and one.ends_ms)
        pools_ms = filter(None, map(pool_time_ms, self._state.pools.values()))
        self._offers_ms = sorted((*left_ms, *pools_ms))

    def _expected_ms(self, run: Run, job: Job) -> int:
        if job.features & Feature.PREEMPTIBLE:
            return 0
        timeout_ms = _decode(job.spec).timeout_ms
        estimate_ms = self._estimates.measured_ms(run, job)
        if estimate_ms is None:
            return timeout_ms
        rounded_ms = _rounded_up(estimate_ms)
        return min(rounded_ms, timeout_ms or rounded_ms)

    def _has_saved(self, run: Run, job: Job, record: AttemptRecord) -> bool:
        """Whether the attempt left a checkpoint or a step, or the job has added others to the run."""
        checkpoint = self._state.checkpoints.get(run.id, {}).get(job.id)
        if checkpoint is not None and checkpoint.last_attempt >= record.attempt:
            return True
        steps = self._state.steps.get(run.id, {}).get(job.id)
        if steps and steps.made and next(reversed(steps.made.values())).attempt >= record.attempt:
            return True
        if not run.is_grown:
            return False
        if self._parents[:2] != (run.id, len(run.jobs)):
            parents = {one.added.by: None for one in run.jobs.values() if one.added is not None}
            self._parents = (run.id, len(run.jobs), parents)
        return job.id in self._parents[2]


def _last_interruption(job: Job) -> AttemptRecord | None:
    """The attempt that a leaving worker ended, unless the job has started since."""
    last = next((one for one in reversed(job.history) if one.cause != "retracted"), None)
    return last if last is not None and last.cause == "left" else None
