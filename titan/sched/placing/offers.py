"""Offers the room that comes free on workers to the parked lanes, in the order of the queue.

Hundreds of lanes may fit into room that the first of them will take. They therefore stay parked, and
each is woken only if a worker still has room for it when its turn comes.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable
from itertools import filterfalse

from titan import limits
from titan.sched.ready.lane import Lane, Room
from titan.sched.ready.queue import ReadyQueue, Turn
from titan.sched.reserving.reservations import Reservations
from titan.sched.work import COMPARISONS_PER_UNIT, DECISION
from titan.sched.workers import filters
from titan.sched.workers.fleet import Fleet, pinned_load
from titan.sched.workers.worker_load import WorkerLoad


class Offers:
    """The parked lanes that have yet to look at workers that changed."""

    def __init__(
        self,
        fleet: Fleet,
        queue: ReadyQueue,
        reservations: Reservations,
        *,
        has_place: Callable[[WorkerLoad, Lane], bool],
    ) -> None:
        self._fleet, self._queue, self._reservations = fleet, queue, reservations
        self._has_place = has_place
        self.pending: dict[Lane, None] = {}
        self._offered: dict[WorkerLoad, dict[Lane, None]] = {}  # the lanes that fit each worker
        self._taken: WorkerLoad | None = None  # for which a lane was woken last
        self._woken: dict[Lane, list[WorkerLoad]] = {}  # with the workers that may have room for it
        self._unranked: list[Lane] = []
        self._turns: list[Turn] = []  # a heap
        self._reranked = 0  # since a lane was last served

    def wake_lanes(self, *, work_max: float) -> None:
        """Wake lanes until the best lane of the queue is the next to be served, or the work is used up."""
        fleet, work = self._fleet, self._fleet.work
        self._reranked = 0
        while work.done < work_max:
            if fleet.freed:
                self._offer(fleet.loads[fleet.freed.popitem()[0]])
            elif self._unranked:
                self._rank_some()
            elif not self._turns or not self._take_turn():
                break
        if not self.pending:
            self._offered.clear()

    def candidates(self, lane: Lane) -> list[WorkerLoad] | None:
        """Return all workers that may have room for a lane that was woken here, and otherwise None.

        It was parked because every worker lacked room or was reserved, so it need not search the fleet.
        """
        if (offered := self._woken.get(lane)) is None:
            return None
        loads = [*offered, *filter(None, map(self._fleet.loads.get, self._fleet.reserved))]
        for name, amount in lane.need.others:
            if name not in filters.CARD_RESOURCES:
                loads = [load for load in loads if load.free.get(name, 0) >= amount]
        return loads

    def _offer(self, load: WorkerLoad) -> None:
        if self._woken:
            self._woken = {
                lane: [*loads, load]
                for lane, loads in self._woken.items()
                if lane.is_awake and len(loads) < limits.OFFERS_PER_LANE_MAX
            }
        self._fleet.work.done += len(load.waiting) * DECISION
        for lane in list(load.waiting.values()):
            if pinned_load(self._fleet, lane) is not load or self._has_place(load, lane):
                self._queue.wake(lane)
        for room in () if load.is_closed else load.rooms:
            if len(room) > limits.LANES_WOKEN_AT_ONCE_MAX:
                self._offer_in_turn(load, self._fitting(load, room))
                continue
            self._fleet.work.done += len(room) * DECISION
            for lane in list(room.values()):
                if self._has_place(load, lane):
                    self._queue.wake(lane)

    def _offer_in_turn(self, load: WorkerLoad, lanes: list[Lane]) -> None:
        if len(self._offered) >= limits.OFFERS_PER_LANE_MAX:
            self._fleet.work.done += len(lanes)
            for lane in lanes:
                self._queue.wake(lane)
        elif lanes:
            fitting = dict.fromkeys(lanes)
            self._offered.setdefault(load, {}).update(fitting)
            self._unranked += filterfalse(self.pending.__contains__, lanes)
            self.pending.update(fitting)

    def _fitting(self, load: WorkerLoad, room: Room) -> list[Lane]:
        """Filter the lanes of one pool, which ask for the same resources in the same order."""
        self._fleet.work.done += 2 * len(room) // COMPARISONS_PER_UNIT
        free = [
            math.inf if name in filters.CARD_RESOURCES else max(0, load.room_for(name))
            for name, _ in room.by_check[0].need.others
        ]
        return room.fitting(free)

    def _rank_some(self) -> None:
        count = 1 + limits.PLAN_WORK_MAX // 8
        lanes = self._unranked[-count:]
        del self._unranked[-count:]
        self._fleet.work.done += 2 * len(lanes) + len(self._turns) // COMPARISONS_PER_UNIT
        parked = [lane for lane in lanes if lane.parked_in is not None]
        for lane in lanes if len(parked) < len(lanes) else ():
            if lane.parked_in is None:
                del self.pending[lane]
        self._turns += self._queue.early_standings(parked)
        heapq.heapify(self._turns)

    def _withdraw(self, load: WorkerLoad) -> None:
        """A job has taken room on the worker. Drop all lanes at once that no longer fit anywhere."""
        before = self._offered.pop(load, {})
        fitting = {
            lane: None
            for room in filter(None, load.rooms)
            for lane in self._fitting(load, room)
            if lane in before
        }
        if fitting:
            self._offered[load] = fitting
        left: dict[Lane, None] = {}
        for lanes in self._offered.values():
            left |= lanes
            self._fleet.work.done += len(lanes) // COMPARISONS_PER_UNIT
        self._turns = [turn for turn in self._turns if turn[3] in left] if left else []
        self.pending = {lane: None for _, _, _, lane in self._turns}
        heapq.heapify(self._turns)

    def _take_turn(self) -> bool:
        """Let the first lane look at its offers. Return False if a lane that is awake is next."""
        ranks, head, _, lane = self._turns[0]
        best = self._queue.best()
        if best is not None and self._queue.standing(best) < (ranks, head):
            return False
        if self._taken is not None and len(self._offered) <= limits.LANES_WOKEN_AT_ONCE_MAX:
            self._withdraw(self._taken)
            self._taken = None
            return True
        if head is None and lane.parked_in is not None:
            self._fleet.work.done += self._queue.standing_work
            heapq.heapreplace(self._turns, (*self._queue.standing(lane), lane.number, lane))
            return True
        self._fleet.work.done += len(self._offered) // COMPARISONS_PER_UNIT
        offered = [load for load, lanes in self._offered.items() if lane in lanes]
        while offered and lane.parked_in is not None and not self._may_take(lane, offered[-1]):
            del self._offered[offered.pop()][lane]
        if not offered or lane.parked_in is None:
            heapq.heappop(self._turns)
            del self.pending[lane]
            return True
        self._fleet.work.done += 3 * self._queue.standing_work
        assert head is not None
        known, now = (ranks, head), self._queue.standing(lane)
        # As in `FairRace`, priorities always hold, and the ranks of many lanes only nearly.
        is_close_enough = (
            self._reranked >= limits.TURNS_RERANKED_MAX and now[1].urgency == known[1].urgency
        )
        if now > known and not is_close_enough:
            self._reranked += 1
            heapq.heapreplace(self._turns, (*now, lane.number, lane))
            return True
        heapq.heappop(self._turns)
        del self.pending[lane]
        self._queue.wake(lane)
        self._taken, self._woken[lane] = offered[-1], offered
        return now <= known

    def _may_take(self, lane: Lane, load: WorkerLoad) -> bool:
        self._fleet.work.done += 1
        if load.is_closed or filters.lacks_room(load, lane.need, queued=True):
            return False
        self._fleet.work.done += DECISION
        if self._reservations.keeps_out(lane, self._queue.head(lane), load):
            return False
        return self._has_place(load, lane)
