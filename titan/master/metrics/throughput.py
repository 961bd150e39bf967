"""How this master's cluster has fared lately: throughput and latencies, a beat every five seconds.

Counted from what is applied here, so any master can tell, and one that was restarted begins anew. Only a
leader knows how long its entries take from their stamp until they are applied. Never changes anything.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from titan.api.fleet import Beat
from titan.fsm.kernel.events import AttemptAssigned
from titan.fsm.state.model import Job, Run, State
from titan.ids import JobId
from titan.limits import PULSE_BEATS_KEPT, PULSE_SAMPLES_MAX

BEAT_MS: Final = 5_000
_PARENTS_MAX: Final = 64  # a job with more is not looked at: that would cost what it has


class Count:
    """A beat that is not over. `jobs.py` counts."""

    def __init__(self) -> None:
        self.attempts = self.failed = self.runs_begun = self.runs_ended = 0
        self.waits_ms: list[int] = []
        self.commits_ms: list[int] = []

    def waited(self, wait_ms: int) -> None:
        """A job has been given to a worker after this time."""
        if len(self.waits_ms) < PULSE_SAMPLES_MAX:
            self.waits_ms.append(wait_ms)

    def committed(self, took_ms: int) -> None:
        """An entry has reached the leader that wrote it."""
        if len(self.commits_ms) < PULSE_SAMPLES_MAX:
            self.commits_ms.append(took_ms)

    def closed(self, *, at_ms: int) -> Beat:
        """The beat that ends now."""
        self.waits_ms.sort()
        self.commits_ms.sort()
        return Beat(
            at_ms=at_ms,
            attempts=self.attempts,
            failed=self.failed,
            runs_begun=self.runs_begun,
            runs_ended=self.runs_ended,
            wait_p50_ms=quantile(self.waits_ms, percent=50),
            wait_p95_ms=quantile(self.waits_ms, percent=95),
            commit_p50_ms=quantile(self.commits_ms, percent=50),
            commit_p95_ms=quantile(self.commits_ms, percent=95),
        )


def quantile(ordered: Sequence[int], *, percent: int) -> int | None:
    """The value that `percent` of these do not exceed (nearest rank); None of nothing."""
    if not ordered:
        return None
    return ordered[max(0, -(-len(ordered) * percent // 100) - 1)]


class Pulse:
    """The beats of this master, oldest first, and the one that is not over."""

    def __init__(self, *, now_ms: Callable[[], int]) -> None:
        self.beats: deque[Beat] = deque(maxlen=PULSE_BEATS_KEPT)
        self.count = Count()
        self._now_ms = now_ms

    async def run(self) -> None:
        """Beat until cancelled."""
        while True:
            await asyncio.sleep(BEAT_MS / 1000)
            self.beat()

    def beat(self) -> None:
        """What was counted so far becomes a beat."""
        count, self.count = self.count, Count()
        self.beats.append(count.closed(at_ms=self._now_ms()))


def waited_ms(state: State, event: AttemptAssigned) -> int | None:
    """How long the job waited for a worker; None where that cannot be told at little cost: of a retry, of a
    job with very many parents, and of one that may have been added to a live run."""
    attempt, run = state.attempts.get(event.attempt), state.runs.get(event.run)
    job = None if run is None else run.jobs.get(event.job)
    if attempt is None or run is None or job is None or attempt.number != 1:
        return None
    since_ms = ready_ms(state, run, job)
    return None if since_ms is None else max(0, attempt.assigned_ms - since_ms)


def ready_ms(state: State, run: Run, job: Job) -> int | None:
    """When nothing but a worker was missing to a job that never ran before; None where that cannot be told
    at little cost."""
    if not job.parents:
        return None if run.id in state.histories else run.created_ms or None
    if len(job.parents) > _PARENTS_MAX:
        return None
    ended_ms = max([_released_ms(run, name) for name in job.parents])
    if not ended_ms:
        return None
    history = state.histories.get(run.id)
    if history and history.revisions and history.revisions[-1].at_ms > ended_ms:
        return None  # it may have been added when its parents had long ended
    return ended_ms


def _released_ms(run: Run, parent: JobId) -> int:
    """When a parent ended or, for a running service, became healthy; 0 if neither has happened."""
    service = run.services.get(parent)
    healthy_ms = service.health_ms if service is not None and service.released else 0
    return run.jobs[parent].ended_ms or healthy_ms
