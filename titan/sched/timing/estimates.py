"""How long a job will take, and how much of a running one is left. Backfill and `titan why` ask here."""

from __future__ import annotations

from collections.abc import Container
from typing import Final

import msgspec

from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Job, Run, State
from titan.ids import AttemptId
from titan.limits import BACKFILL_UNKNOWN_MS, PREFILL_COVER_US
from titan.sched.hold import JobKey
from titan.sched.timing.critical_path import CriticalPaths
from titan.sched.timing.durations import Durations
from titan.spec import fast_paths

FOREVER_MS: Final = 1 << 62
_TOLERANCE: Final = 1.25  # a job that has run this much longer than expected disproves its estimate


class Remaining(msgspec.Struct, frozen=True, order=True, gc=False):
    """`is_known`: earlier jobs are the grounds for it. Otherwise it is a guess from the job's age."""

    ms: int
    is_known: bool


def remaining(expected_ms: float | None, *, age_ms: int) -> Remaining:
    """Without a valid estimate, the longer something has run, the longer it is taken to go on."""
    if expected_ms is not None and age_ms <= expected_ms * _TOLERANCE:
        return Remaining(max(1, round(expected_ms - age_ms)), is_known=True)
    return Remaining(round(age_ms - (expected_ms or 0)) // 2, is_known=False)


class Estimates:
    """From earlier runs of the pipeline, else from similar jobs that this leader has seen end."""

    def __init__(self, state: State, durations: Durations, paths: CriticalPaths) -> None:
        self._state = state
        self._durations = durations
        self._paths = paths
        self.preempted: Container[AttemptId] = ()  # these are about to end

    def expected_ms(self, key: JobKey) -> int | None:
        """The job's duration; None when nothing is known."""
        run = self._state.runs.get(key[0])
        if run is None or (job := run.jobs.get(key[1])) is None or job.id in run.services:
            return None
        found = self._paths.expected_ms(run, job)
        return (
            self._durations.of_job_ms(run.name, job.id, team=run.namespace)
            if found is None
            else found
        )

    def measured_ms(self, run: Run, job: Job) -> int | None:
        """The duration of this job or of similar ones, for where a wrong guess is expensive."""
        found = self._paths.expected_ms(run, job)
        if found is not None:
            return found
        return self._durations.of_kind_ms(run.name, job.id, team=run.namespace)

    def prefill_us(self, run: Run, job: Job) -> int | None:
        """The duration that decides on pre-filling: a long job among short ones is known as long."""
        typical_us = self._durations.typical_us(run.name, team=run.namespace)
        if typical_us is None or job.nodes > 1:  # an expression may have set `nodes`
            return None
        if not fast_paths.PREFILL.allows_encoded(job.spec):
            return None
        typical_us = self._durations.nested_us(run.name, job.id, team=run.namespace) or typical_us
        own_us = 1000 * (self._paths.expected_ms(run, job) or 0)
        return own_us if own_us > PREFILL_COVER_US else typical_us

    def assumed_ms(self, key: JobKey) -> int:
        """What backfill takes a job to need. One without history must not wait for ever: what runs may
        depend on it in a way that Titan cannot see."""
        if (expected_ms := self.expected_ms(key)) is not None:
            return expected_ms
        job = self._state.job(*key)
        if job is None or self._is_service(key):
            return FOREVER_MS
        return min(decode_spec(job).timeout_ms or FOREVER_MS, BACKFILL_UNKNOWN_MS)

    def left(self, key: JobKey, attempt: AttemptId | None, *, now_ms: int) -> Remaining:
        """Of an attempt, or with None of a proposal."""
        if attempt in self.preempted:
            return Remaining(0, is_known=True)
        if self._is_service(key):
            return Remaining(FOREVER_MS, is_known=False)
        live = None if attempt is None else self._state.attempts.get(attempt)
        age_ms = 0 if live is None else max(0, now_ms - live.assigned_ms)
        return remaining(self.expected_ms(key), age_ms=age_ms)

    def _is_service(self, key: JobKey) -> bool:
        run = self._state.runs.get(key[0])
        return run is not None and key[1] in run.services
