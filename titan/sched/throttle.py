"""Ready jobs that a quota or a rate keeps back: they leave their lane, so that they delay nobody.

A job is checked when it is about to be placed. One that does not fit goes to a throttled lane.
When the limit has room again, one job at a time returns, and the next once that one is placed: a limit that
many wait for costs no more than one that a single job does. Counts proposals on their way beside the state.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator

from titan.fsm.sharing import quotas, rates
from titan.fsm.state.model import Demand, Job, Run, State
from titan.fsm.state.sharing import Team, WindowId
from titan.sched.queue import Lane, Limit, ReadyQueue
from titan.sched.worker_load import JobKey
from titan.spec.sharing import counted


class Throttle:
    """Quotas and rates, as the planner heeds them."""

    def __init__(self, state: State, queue: ReadyQueue) -> None:
        self._state = state
        self._queue = queue
        self.reserved: dict[JobKey, tuple[str, Demand, list[rates.Cost]]] = {}
        self._amounts: dict[str, dict[str, int]] = {}  # of those, by team
        self._units: dict[WindowId, int] = {}
        self._alarms: list[tuple[int, WindowId]] = []  # a heap: when rates have room again
        self._alarm_ms: dict[WindowId, int] = {}

    @property
    def wake_at_ms(self) -> int | None:
        """When a rate that is waited for has room again."""
        return self._alarms[0][0] if self._alarms else None

    def reserve(self, run: Run, job: Job, costs: list[rates.Cost]) -> None:
        """Count what the state does not count yet."""
        self.reserved[run.id, job.id] = (run.namespace, job.demand, costs)
        quotas.add(self._amounts.setdefault(run.namespace, {}), job.demand)
        for cost in costs:
            self._units[cost.window] = self._units.get(cost.window, 0) + cost.units

    def unreserve(self, key: JobKey) -> None:
        """The state counts it now, or it came to nothing."""
        if key not in self.reserved:
            return
        team, demand, costs = self.reserved.pop(key)
        quotas.add(self._amounts[team], demand, sign=-1)
        self._queue.ease(team)
        for cost in costs:
            if left := self._units.pop(cost.window, 0) - cost.units:
                self._units[cost.window] = left
            self._queue.ease(cost.window)

    def in_the_way(
        self, run: Run, job: Job, costs: list[rates.Cost], *, now_ms: int
    ) -> Limit | None:
        """The first limit that the job does not fit."""
        team = self._state.teams.get(run.namespace)
        if team and quotas.lacking(team, job.demand, beside=self._amounts.get(run.namespace)):
            return run.namespace
        return next((cost.window for cost in costs if self._is_short_of(cost, now_ms)), None)

    def awaited(self, lane: Lane, costs: list[rates.Cost]) -> Limit | None:
        """A rate that a job before the lane's head waits for: cheap jobs would starve a dear one."""
        head = self._queue.head(lane)
        for cost in () if head.seq in self._queue.returned else costs:
            waiting = self._queue.throttled.get(cost.window, {}).get(lane.key)
            if waiting is not None and self._queue.head(waiting) < head:
                return cost.window
        return None

    def let_return(self, *, now_ms: int) -> None:
        """Send back the first job of each throttled lane whose limit has room for it by now."""
        while self._alarms and self._alarms[0][0] <= now_ms:
            _, window = heapq.heappop(self._alarms)
            self._alarm_ms.pop(window, None)
            self._queue.ease(window)
        while self._queue.eased:
            lane, _ = self._queue.eased.popitem()
            if lane.size and not lane.returned and self._has_room(lane, now_ms):
                self._queue.let_return(lane)

    def fitting(self) -> Iterator[tuple[Lane, int]]:
        """How many jobs of throttled lanes their quota has room for, beside the one that has returned."""
        for lane in dict.fromkeys(self._queue.returned.values()):
            if isinstance(lane.limit, str):
                team = self._state.teams.get(lane.limit) or Team()
                room = [
                    (team.quota[name] - team.used.get(name, 0)) // amount - 1
                    for name, amount in counted(lane.need.demand.resources).items()
                    if name in team.quota
                ]
                if (count := min([lane.size, *room])) > 0:
                    yield lane, count

    def _has_room(self, lane: Lane, now_ms: int) -> bool:
        if isinstance(lane.limit, str):
            team, beside = self._state.teams.get(lane.limit), self._amounts.get(lane.limit)
            return team is None or not quotas.lacking(team, lane.need.demand, beside=beside)
        head = self._queue.head(lane)
        job = self._state.job(head.run, head.job)
        costs = [] if job is None else rates.costs_of(self._state, self._state.runs[head.run], job)
        return not any(one.window == lane.limit and self._is_short_of(one, now_ms) for one in costs)

    def _is_short_of(self, cost: rates.Cost, now_ms: int) -> bool:
        """Whether it cannot be paid now; then an alarm is set."""
        beside = self._units.get(cost.window, 0)
        at_ms = rates.free_at_ms(self._state, cost, now_ms=now_ms, beside=beside)
        if 0 < at_ms < self._alarm_ms.get(cost.window, at_ms + 1):
            self._alarm_ms[cost.window] = at_ms
            heapq.heappush(self._alarms, (at_ms, cost.window))
        return at_ms > 0
