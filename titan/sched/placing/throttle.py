"""Ready jobs under a quota or a rate: they wait in throttled lanes, so that they delay nobody.

While its limit has room, such a lane lets one job through to compete for workers, and the next once that
is placed: a limit that many wait for costs no more than one that a single job does. The job is checked
again when it is about to be placed. Counts proposals on their way beside the state.
"""

from __future__ import annotations

import heapq
import itertools
from collections import Counter
from collections.abc import Container, Iterator

from titan.api.blockers import BlockerKind
from titan.fsm.blockers.find import Uncommitted, limit_blockers
from titan.fsm.rules.job_kinds import NOBODY
from titan.fsm.rules.ranks import total_demand
from titan.fsm.rules.shared_slots import Overlap, overlap_of
from titan.fsm.sharing import quotas, rates
from titan.fsm.state.model import Demand, Job, Run, State
from titan.fsm.state.sharing import Team, WindowId
from titan.limits import LANES_WOKEN_AT_ONCE_MAX
from titan.sched.hold import JobKey
from titan.sched.ready.accounts import Account
from titan.sched.ready.lane import Lane, Limit
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.ready.queue import ReadyQueue
from titan.sched.reserving.quota_reservations import QuotaReservations
from titan.sched.work import DECISION, Work
from titan.spec.sharing import counted


class Throttle:
    """Quotas and rates, as the planner heeds them."""

    def __init__(
        self,
        state: State,
        queue: ReadyQueue,
        reservations: QuotaReservations,
        *,
        work: Work,
        joinable: Container[str],
    ) -> None:
        self._work = work
        self._joinable = joinable  # as in `Fleet`
        self._reservations = reservations
        self.state = state
        self._queue = queue
        self.reserved: dict[JobKey, tuple[str, Demand, list[rates.Cost]]] = {}
        self._amounts: dict[str, dict[str, int]] = {}  # of those, by team
        self.kept: dict[str, dict[str, int]] = {}  # by services between attempts, by team
        self._heirs: dict[JobKey, Demand] = {}  # who may use how much of that
        self._units: dict[WindowId, int] = {}
        self._alarms: list[tuple[int, WindowId]] = []  # a heap: when rates have room again
        self._alarm_ms: dict[WindowId, int] = {}
        self._short: dict[WindowId, dict[Lane, None]] = {}  # who waits for those
        # Many lanes may fit into quota that the first will take, so those of an account go one by one.
        self.lined_up: dict[Account, list[tuple[ReadyJob, int, Lane]]] = {}  # heaps
        self._tickets: dict[Lane, ReadyJob] = {}  # the head with which each stands there
        self._numbers = itertools.count()

    @property
    def wake_at_ms(self) -> int | None:
        """When a rate that is waited for has room again."""
        return self._alarms[0][0] if self._alarms else None

    def reserve(self, run: Run, job: Job, costs: list[rates.Cost], *, joins: bool = False) -> None:
        """Count what the state does not count yet."""
        demand = NOBODY if joins else total_demand(job)
        self.reserved[run.id, job.id] = (run.namespace, demand, costs)
        quotas.add(self._amounts.setdefault(run.namespace, {}), demand)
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
            self.ease(cost.window)

    def keep(self, amounts: dict[str, dict[str, int]], *, heirs: dict[JobKey, Demand]) -> None:
        """Replace what services keep."""
        for team in self.kept | amounts:
            self._queue.ease(team)
        self.kept, self._heirs = amounts, heirs

    def _beside(self, team: str, job: JobKey, demand: Demand) -> dict[str, int]:
        """What the job cannot have of the quota, beside what attempts use."""
        found = self._amounts.get(team, {})
        if team not in self.kept:
            return found
        own = self._heirs.get(job)
        if own is not None and all(n <= own.of(name) for name, n in demand.resources):
            return {}  # everybody else has left that much
        found = dict(found)
        for name, amount in self.kept[team].items():
            found[name] = found.get(name, 0) + amount
        if own is not None:
            quotas.add(found, own, sign=-1)
        return found

    def ease(self, window: WindowId) -> None:
        """The rate may have more room than before."""
        self._queue.eased.update(self._short.pop(window, {}))

    def limit_of(self, run: Run, job: Job) -> Limit | None:
        """Where a job that becomes ready waits: at its rates, else at its quota."""
        if costs := rates.costs_of(self.state, run, job):
            return tuple([cost.window for cost in costs])
        return run.namespace if quotas.has_quota(self.state, run.namespace) else None

    def in_the_way(self, run: Run, job: Job, *, now_ms: int) -> Limit | None:
        """The limit that the job does not fit beside what is proposed: its rates before its quota."""
        amounts = self._amounts
        if self.kept:
            own = self._beside(run.namespace, (run.id, job.id), total_demand(job))
            amounts = {run.namespace: own}
        beside = Uncommitted(amounts, self._units)
        found = list(limit_blockers(self.state, run, job, now_ms=now_ms, beside=beside))
        if any(blocker.kind is BlockerKind.RATE for blocker in found):
            return self.limit_of(run, job)
        return run.namespace if found and not self._may_join(overlap_of(run, job)) else None

    def _may_join(self, overlap: Overlap | None) -> bool:
        """A call needs no quota to join a process."""
        return overlap is not None and overlap.kind in self._joinable

    def advance(self, now_ms: int) -> None:
        """Ease the lanes whose rates have room by now."""
        while self._alarms and self._alarms[0][0] <= now_ms:
            _, window = heapq.heappop(self._alarms)
            self._alarm_ms.pop(window, None)
            self.ease(window)

    def let_through(self, *, now_ms: int, work_max: float) -> None:
        """Let the first job of each eased lane compete for workers, if its limit has room for it."""
        if len(self._queue.eased) > LANES_WOKEN_AT_ONCE_MAX:
            self._line_up(work_max)
        for account in list(self.lined_up):
            self._let_next_through(account, now_ms=now_ms, work_max=work_max)
        while self._queue.eased and self._work.done < work_max:
            fitting = [
                lane
                for lane in self._take_eased()
                if lane.size and lane.passed is None and self._has_room(lane, now_ms)
            ]
            for lane in self._in_turn(fitting) if self._short else fitting:
                self._queue.let_through(lane)

    def _line_up(self, work_max: float) -> None:
        queue = self._queue
        for lane in [lane for lane in queue.eased if isinstance(lane.limit, str)]:
            if self._work.done >= work_max:
                return
            del queue.eased[lane]
            if not lane.size or lane.passed is not None or queue.turns is None:
                continue
            head = queue.head(lane)
            if self._tickets.get(lane) is not head:
                self._work.done += DECISION
                self._tickets[lane] = head
                line = self.lined_up.setdefault(queue.turns.account_of(head.run), [])
                heapq.heappush(line, (head, next(self._numbers), lane))

    def _let_next_through(self, account: Account, *, now_ms: int, work_max: float) -> None:
        line = self.lined_up[account]
        while line and self._work.done < work_max:
            _, _, lane = heapq.heappop(line)
            self._tickets.pop(lane, None)
            self._work.done += 2 * DECISION
            if lane.size and lane.passed is None and self._has_room(lane, now_ms):
                self._work.done += 4 * DECISION
                self._queue.let_through(lane)
                break
        if not line:
            del self.lined_up[account]

    def _take_eased(self) -> dict[Lane, None]:
        """With a lane that was short of a rate come all that may have given way to it."""
        lanes: dict[Lane, None] = {}
        while self._queue.eased:
            lane, _ = self._queue.eased.popitem()
            lanes[lane] = None
            for window in _windows(lane) if self._short else ():
                if lane in self._short.get(window, ()):
                    self.ease(window)
        return lanes

    def _in_turn(self, lanes: list[Lane]) -> Iterator[Lane]:
        """The others wait with a lane that goes first and needs more units: else these never add up."""
        scarce = {one: None for lane in lanes for one in _windows(lane) if one in self._short}
        first = {one: min(map(Lane.standing, self._short[one])) for one in scarce}
        for lane in lanes:
            behind = [
                one for one in _windows(lane) if one in first and first[one] < lane.standing()
            ]
            if behind:
                self._short[behind[0]][lane] = None
            else:
                yield lane

    def fitting(self, unqueued: Counter[Lane], *, now_ms: int) -> Iterator[tuple[Lane, int]]:
        """How many jobs of throttled lanes their limits have room for, beside the one let through."""
        for lane, limit in self._queue.throttled_lanes():
            size = lane.size + unqueued[lane]
            if not limit and (count := min([size + 1, *self._rooms(lane, now_ms)]) - 1) > 0:
                yield lane, count

    def _rooms(self, lane: Lane, now_ms: int) -> Iterator[int]:
        """For how many jobs like the lane's head each of its limits has room."""
        team = self.state.teams.get(team_of(lane)) or Team()
        for name, amount in counted(lane.need.total.resources).items():
            if name in team.quota:
                yield (team.quota[name] - team.used.get(name, 0)) // amount
        for cost in self._costs(lane):
            spent = sum(units for _, units in rates.recent(self.state, cost.window, now_ms=now_ms))
            yield (cost.limit - spent) // max(1, cost.units)

    def _has_room(self, lane: Lane, now_ms: int) -> bool:
        """When a rate has none, an alarm is set for the lane."""
        if isinstance(lane.limit, str):
            head = self._queue.head(lane)
            fits = self._may_join(lane.need.overlap) or self.fits_quota(
                lane.limit, (head.run, head.job), lane.need.total, is_service=lane.is_of_services
            )
            return fits and not self._reservations.refuses(lane.limit, lane, head)
        for cost in self._costs(lane):
            if at_ms := self._free_at_ms(cost, now_ms):
                self._short.setdefault(cost.window, {})[lane] = None
                if at_ms < self._alarm_ms.get(cost.window, at_ms + 1):
                    self._alarm_ms[cost.window] = at_ms
                    heapq.heappush(self._alarms, (at_ms, cost.window))
                return False
        return True

    def fits_quota(self, name: str, job: JobKey, demand: Demand, *, is_service: bool) -> bool:
        """Whether the team has room for the demand beside what is reserved."""
        team = quotas.team_for(self.state, name, is_service=is_service)
        return team is None or not quotas.lacking(
            team, demand, beside=self._beside(name, job, demand)
        )

    def _costs(self, lane: Lane) -> list[rates.Cost]:
        head = self._queue.head(lane)
        job = self.state.job(head.run, head.job)
        return [] if job is None else rates.costs_of(self.state, self.state.runs[head.run], job)

    def _free_at_ms(self, cost: rates.Cost, now_ms: int) -> int:
        beside = self._units.get(cost.window, 0)
        return rates.free_at_ms(self.state, cost, now_ms=now_ms, beside=beside)


def _windows(lane: Lane) -> tuple[WindowId, ...]:
    return lane.limit if isinstance(lane.limit, tuple) else ()


def team_of(lane: Lane) -> str:
    """Whose jobs a throttled lane has."""
    assert lane.limit is not None
    return lane.limit if isinstance(lane.limit, str) else lane.limit[0][0]
