"""Who is believed alive: a lease per worker, kept by the leader alone and never in the log.

Owns deadlines, knows no connection and no clock. The leader proposes `DisconnectWorker` for what `expired`
answers; until that is applied and `forget` is called, the worker is answered again from time to time.

Leases run only while the leader does. Time by which it was late counts against no worker.
Nor does a worker expire while the leader is still admitting a crowd, in which it may be waiting.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable

import msgspec

from titan.fsm.state.model import State
from titan.ids import WorkerId


class LeaseConfig(msgspec.Struct, frozen=True, kw_only=True):
    """How long a worker may be unheard of, in milliseconds."""

    silence_ms: int = 6000  # connected but silent: several heartbeats in a row are missing
    closed_ms: int = 2000  # connection ended: enough to reconnect, little to wait for the dead
    grace_ms: int = (
        12_000  # after an election: a worker notices a silent leader, then looks for the new
    )
    step_ms: int = (
        150  # the rest of a longer time between two calls of `expired` is the leader's lag
    )
    recovery_ms_max: int = 10_000  # added after lag, for workers that gave up to connect again
    return_ms: int = 200  # for which each returning worker holds up the expiry of the others
    crowd_ms_max: int = 120_000  # by which returning workers can delay an expiry in total
    crowd_ms_per_worker: int = 120  # raises that bound for a fleet that takes longer to admit
    checked_max: int = 1000  # leases in one call of `expired`; the next calls take the rest


class Leases:
    """The lease table of one leader's term."""

    def __init__(
        self,
        workers: Iterable[WorkerId],
        *,
        now_ms: int,
        config: LeaseConfig | None = None,
    ) -> None:
        """Every worker named gets the grace period, whether it is connected or not."""
        self._config = config or LeaseConfig()
        due_ms = now_ms + self._config.grace_ms
        self._deadline_ms = dict.fromkeys(workers, due_ms)
        self._heap = [(due_ms, worker) for worker in sorted(self._deadline_ms)]
        self._asked_ms = now_ms
        self._lag_ms = 0  # in total; deadlines are kept on a clock that leaves it out
        self._recovery_ms = 0
        self._crowd_until_ms = 0

    def opened(self, worker: WorkerId, *, now_ms: int) -> None:
        """The worker registered on a connection to this leader."""
        if worker in self._deadline_ms:
            own_ms = self._own_ms(now_ms)
            until_ms = max(self._crowd_until_ms, own_ms) + self._config.return_ms
            self._crowd_until_ms = min(until_ms, own_ms + self._config.recovery_ms_max)
        self._set(worker, until_ms=self._own_ms(now_ms) + self._config.silence_ms)

    def heard(self, worker: WorkerId, *, now_ms: int, quiet_ms: int = 0) -> None:
        """A heartbeat, or anything else that the worker said. Ignored for a worker without a lease."""
        if worker in self._deadline_ms:
            self._extend(worker, until_ms=self._own_ms(now_ms) + self._config.silence_ms + quiet_ms)

    def closed(self, worker: WorkerId, *, now_ms: int) -> None:
        """The worker's only connection ended."""
        deadline = self._deadline_ms.get(worker)
        if deadline is not None:
            self._set(worker, until_ms=min(deadline, self._own_ms(now_ms) + self._config.closed_ms))

    def defer(self, worker: WorkerId, *, until_ms: int, now_ms: int) -> None:
        """Report a worker that has no connection at this time instead."""
        self._set(worker, until_ms=self._own_ms(now_ms) + until_ms - now_ms)

    def forget(self, worker: WorkerId) -> None:
        """The worker has expired or left: it has no lease until it registers again."""
        self._deadline_ms.pop(worker, None)

    def expired(self, now_ms: int, *, is_slow: bool = False) -> list[WorkerId]:
        """Return the workers whose lease has run out, the longest overdue first.

        Call it within every `step_ms`. `is_slow` means that the leader stalls repeatedly. That delays
        heartbeats and handshakes even if every stall is shorter than `step_ms`.
        """
        self._count_lag(now_ms, is_slow=is_slow)
        own_ms = self._own_ms(now_ms)
        is_crowded = own_ms < self._crowd_until_ms
        crowd_ms = max(self._config.crowd_ms_max, self.count * self._config.crowd_ms_per_worker)
        now_ms = own_ms - (crowd_ms if is_crowded else self._recovery_ms)
        overdue = []
        for _ in range(self._config.checked_max):
            if not self._heap or self._heap[0][0] > now_ms:
                break
            _, worker = heapq.heappop(self._heap)
            deadline = self._deadline_ms.get(worker)
            if deadline is None:
                continue
            if deadline > now_ms:
                heapq.heappush(self._heap, (deadline, worker))
                continue
            overdue.append(worker)
            self._set(worker, until_ms=now_ms + self._config.closed_ms)
        return overdue

    @property
    def count(self) -> int:
        """The number of workers that are connected or expected back."""
        return len(self._deadline_ms)

    @property
    def next_due_ms(self) -> int | None:
        """No lease runs out before this; None without leases. May be early, is never late."""
        return self._heap[0][0] + self._lag_ms if self._heap else None

    def _own_ms(self, now_ms: int) -> int:
        return min(now_ms, self._asked_ms + self._config.step_ms) - self._lag_ms

    def _count_lag(self, now_ms: int, *, is_slow: bool) -> None:
        config, passed_ms = self._config, max(1, now_ms - self._asked_ms)
        lag_ms = max(0, passed_ms - config.step_ms)
        self._asked_ms = now_ms
        self._lag_ms += lag_ms
        slow_ms = passed_ms if is_slow else lag_ms
        recovery_ms = self._recovery_ms + slow_ms - (passed_ms - slow_ms) // 2
        self._recovery_ms = max(0, min(recovery_ms, config.recovery_ms_max))

    def _extend(self, worker: WorkerId, *, until_ms: int) -> None:
        """Move a deadline back. Its heap entry stays and is corrected when it comes up."""
        known = self._deadline_ms.get(worker)
        if known is None:
            self._set(worker, until_ms=until_ms)
        elif until_ms > known:
            self._deadline_ms[worker] = until_ms

    def _set(self, worker: WorkerId, *, until_ms: int) -> None:
        self._deadline_ms[worker] = until_ms
        heapq.heappush(self._heap, (until_ms, worker))
        if len(self._heap) > 4 * len(self._deadline_ms) + 64:
            self._heap = [(due, w) for w, due in self._deadline_ms.items()]
            heapq.heapify(self._heap)


def online_workers(state: State) -> list[WorkerId]:
    """Who gets a grace period after an election."""
    return [worker.id for worker in state.workers.values() if not worker.is_gone]
