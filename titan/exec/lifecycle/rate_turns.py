"""Keeps overlapping calls to their rate limits after they have waited for a process to start.

The leader charges a rate at the assignment, so all calls that arrive during a slow start would begin
together. They wait here instead, before they join the process and before their timeouts begin.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final
from weakref import WeakValueDictionary

from titan.exec.core_events import Event, TurnAwaited
from titan.exec.lifecycle.execution import Execution, Resource, Wait
from titan.exec.lifecycle.overlap import OverlapExecutor
from titan.spec import namespaces
from titan.spec.model import Rate
from titan.spec.sharing import units_of

_POLL_S: Final = 0.02


@dataclass
class Backlog:
    """The recent starts under one rate limit, while calls are behind the leader's schedule."""

    lag_s: float = 0  # the longest wait for a process
    until_s: float = 0  # when the last late start can no longer delay a call
    _starts: deque[tuple[float, int]] = field(default_factory=deque)
    _units: int = 0

    def due_s(self, rate: Rate, *, arrived_s: float) -> float:
        """Return when a call may begin. The lag bounds that, since only the leader knows of refunds."""
        due_s, excess = arrived_s, self._units + units_of(rate) - rate.limit
        for expires_s, units in self._starts:
            if excess <= 0:
                break
            due_s, excess = max(due_s, expires_s), excess - units
        return min(due_s, arrived_s + self.lag_s)

    def note(self, rate: Rate, *, now_s: float, is_late: bool) -> None:
        """Count a call that begins now."""
        while self._starts and self._starts[0][0] <= now_s:
            self._units -= self._starts.popleft()[1]
        expires_s, units = now_s + rate.period_ms / 1000, units_of(rate)
        self._starts.append((expires_s, units))
        self._units += units
        if is_late:
            self.until_s = expires_s + self.lag_s


class RateTurns(Resource[Execution]):
    """Lets the calls with rate limits into each process in the order of their arrival."""

    def __init__(self, processes: OverlapExecutor, feed: Callable[[Event], None]) -> None:
        self._processes, self._feed = processes, feed
        self._queues: WeakValueDictionary[object, asyncio.Lock] = WeakValueDictionary()
        self._backlogs: dict[object, Backlog] = {}

    def acquire(self, execution: Execution) -> Wait | None:
        """Wait for the call's turn, if it has a rate limit."""
        return self._wait(execution) if execution.order.spec.rates else None

    async def _wait(self, execution: Execution) -> None:
        order, arrived_s = execution.order, time.monotonic()
        namespace = order.env.get(namespaces.VARIABLE)
        rates: dict[object, Rate] = {
            (namespace, rate.name, rate.period_ms): rate for rate in order.spec.rates
        }
        self._feed(TurnAwaited(attempt=execution.key, is_over=False))
        queue = self._queues.setdefault((order.process, *rates), asyncio.Lock())
        is_late, lag_s = queue.locked(), 0.0
        async with queue:
            while True:
                if self._processes.is_starting(execution):
                    await asyncio.sleep(_POLL_S)
                    lag_s = time.monotonic() - arrived_s
                elif pause_s := self._take(rates, arrived_s, lag_s=lag_s, is_late=is_late):
                    await asyncio.sleep(pause_s)
                else:
                    break
                is_late = True
        self._feed(TurnAwaited(attempt=execution.key, is_over=True))

    def _take(
        self, rates: dict[object, Rate], arrived_s: float, *, lag_s: float, is_late: bool
    ) -> float:
        """Take a turn and return 0, or return how long to wait for one."""
        now_s = time.monotonic()
        self._backlogs = {key: it for key, it in self._backlogs.items() if it.until_s > now_s}
        if lag_s:
            for key in rates:
                backlog = self._backlogs.setdefault(key, Backlog())
                backlog.lag_s = max(backlog.lag_s, lag_s)
        behind = [(self._backlogs[key], rates[key]) for key in rates if key in self._backlogs]
        due_s = max((it.due_s(rate, arrived_s=arrived_s) for it, rate in behind), default=0)
        if due_s > now_s:
            return due_s - now_s
        for backlog, rate in behind:
            backlog.note(rate, now_s=now_s, is_late=is_late)
        return 0
