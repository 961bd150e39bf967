"""Offers the room that comes free on workers to the parked lanes, in the order of the queue.

Hundreds of lanes may fit into room that the first of them will take. They therefore stay parked, and
each is woken only if a worker still has room for it when its turn comes. They are ordered lazily, because
after the first has taken its room, few of the others still fit.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from itertools import chain

from titan import limits
from titan.sched.ready.lane import Lane, Room, Standing
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.ready.queue import ReadyQueue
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
        self._earliest: Standing | None = None  # no lane's turn comes before this

    def wake_lanes(self, *, work_max: float) -> None:
        """Wake lanes until the best lane of the queue is the next to be served, or the work is used up."""
        fleet, work = self._fleet, self._fleet.work
        while work.done < work_max:
            if fleet.freed:
                self._offer(fleet.loads[fleet.freed.popitem()[0]])
                continue
            if not self.pending or self._is_awake_lane_next():
                break
            if self._wake_first(work_max=work_max) and not fleet.freed:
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
            self.pending.update(fitting)
            self._earliest = None

    def _fitting(self, load: WorkerLoad, room: Room) -> list[Lane]:
        """Filter the lanes of one pool, which ask for the same resources in the same order."""
        self._fleet.work.done += 2 * len(room) // COMPARISONS_PER_UNIT
        free = [
            math.inf if name in filters.CARD_RESOURCES else max(0, load.room_for(name))
            for name, _ in room.by_check[0].need.others
        ]
        return room.fitting(free)

    def _is_awake_lane_next(self) -> bool:
        if self._earliest is None or (best := self._queue.best()) is None:
            return False
        return self._queue.standing(best) <= self._earliest

    def _wake_first(self, *, work_max: float) -> bool:
        """Let the lanes look at their offers in turn. Return whether one found a place and was woken."""
        if self._taken is not None and len(self._offered) <= limits.LANES_WOKEN_AT_ONCE_MAX:
            self._withdraw(self._taken)
        self._taken, queue, work = None, self._queue, self._fleet.work
        ordering = len(self.pending) * (1 + queue.standing_work) // COMPARISONS_PER_UNIT
        work.done += ordering
        for head in queue.heads_in_order(self.pending):
            lane = queue.lane_of(head)
            del self.pending[lane]
            work.done += 2 + len(self._offered) // COMPARISONS_PER_UNIT
            offered = [load for load, lanes in self._offered.items() if lane in lanes]
            while offered and not self._may_take(lane, head, offered[-1]):
                del self._offered[offered.pop()][lane]
            if offered and lane.parked_in is not None:
                queue.wake(lane)
                self._taken, self._woken[lane] = offered[-1], offered
                self._earliest = queue.standing(lane)
                return True
            # The next plan orders the lanes again, so that work must not use up this one.
            if self._fleet.freed or work.done - ordering >= work_max:
                return False
        self.pending = {lane: None for lane in self.pending if lane.parked_in is not None}
        return False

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
        self._fleet.work.done += sum(map(len, self._offered.values())) // COMPARISONS_PER_UNIT
        left = chain.from_iterable(self._offered.values())
        self.pending = dict.fromkeys(filter(self.pending.__contains__, left))

    def _may_take(self, lane: Lane, head: ReadyJob, load: WorkerLoad) -> bool:
        self._fleet.work.done += 1
        if load.is_closed or filters.lacks_room(load, lane.need, queued=True):
            return False
        self._fleet.work.done += DECISION
        if self._reservations.keeps_out(lane, head, load):
            return False
        return self._has_place(load, lane)
