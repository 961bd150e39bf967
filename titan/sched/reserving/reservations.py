"""Workers reserved for jobs that do not fit yet, so that smaller jobs cannot starve them.

A parked lane reserves workers for its head only when a later job is about to take room that it could use,
so a queue of equal jobs costs nothing. It gets one worker for each node or none, and a worker is reserved
for one lane at a time. `backfill.py` decides who may pass, and `idle_limit.py` when everybody may. A new
leader starts without reservations.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Container, Iterator, Sequence
from copy import copy
from itertools import chain, islice
from operator import attrgetter

import msgspec

from titan import limits
from titan.fsm.state.model import State
from titan.ids import WorkerId
from titan.sched.demand import Need
from titan.sched.hold import JobKey
from titan.sched.ready.lane import CHECKED, Lane, LaneKey
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.ready.queue import ReadyQueue
from titan.sched.reserving.backfill import (
    Occupant,
    Pass,
    Window,
    holders_of,
    holds_of,
    how_to_pass,
    window_of,
)
from titan.sched.reserving.idle_limit import IdleLimit
from titan.sched.timing.estimates import Estimates, Remaining
from titan.sched.work import COMPARISONS_PER_UNIT, DECISION
from titan.sched.workers import filters
from titan.sched.workers.fleet import Fleet, pinned_load
from titan.sched.workers.worker_load import WorkerLoad
from titan.spec.gpu_shares import MILLI, taken


class Reservation(msgspec.Struct, eq=False):
    """Workers kept for the head of one lane."""

    key: LaneKey
    need: Need
    head: ReadyJob
    workers: dict[WorkerId, dict[JobKey, Pass]] = {}  # each with the jobs that have passed there
    windows: dict[WorkerId, Window] = {}  # computed once per plan
    reviewed_ms: int = 0
    lane: Lane | None = None  # from which `head` was last taken
    idle: IdleLimit = msgspec.field(default_factory=IdleLimit)

    def nth(self, time_ms: Callable[[Window], int]) -> Window:
        """The window of the last of the workers that the job would start on."""
        return sorted(self.windows.values(), key=time_ms)[self.need.nodes - 1]


class Reservations:
    """All reservations of workers. `is_limited` says if a pause or quota holds a lane's head."""

    def __init__(
        self,
        state: State,
        fleet: Fleet,
        queue: ReadyQueue,
        estimates: Estimates,
        *,
        is_limited: Callable[[Lane], bool],
    ) -> None:
        self._state, self._fleet, self._queue = state, fleet, queue
        self._estimates = estimates
        self._is_limited = is_limited
        self.by_lane: dict[LaneKey, Reservation] = {}
        self._hopeless: dict[LaneKey, None] = {}  # could reserve nothing since the last review
        self._passing: ReadyJob | None = None  # the job that earlier lanes last reserved against
        self._tries_left = 0  # for those lanes
        self._checks = 0
        self._now_ms = 0
        self.review_at_ms = 0
        self._original: Reservations | None = None  # of a rehearsal

    def copy_from(self, real: Reservations) -> None:
        """Start a rehearsal. Its queue lacks most lanes, so reservations do not end with theirs."""
        self._state, self._estimates, self._original = real._state, real._estimates, real
        self._hopeless, self.review_at_ms = dict(real._hopeless), real.review_at_ms
        for key, one in real.by_lane.items():
            lane = real._queue.lanes.get(key)
            if lane is not None or real._rate_lane(one) is not None:
                workers = {worker: dict(passed) for worker, passed in one.workers.items()}
                head = one.head if lane is None else real._queue.head(lane)
                self.by_lane[key] = Reservation(key, one.need, head, workers, idle=copy(one.idle))
                self._fleet.reserved.update(dict.fromkeys(workers, key))

    # --- what the planner tells ----------------------------------------------------------------

    def advance(self, now_ms: int) -> None:
        """A plan begins. Estimates change with time, so at each review the refused jobs ask again."""
        self._now_ms, self._passing = now_ms, None
        is_due = now_ms >= self.review_at_ms
        # Turns change a lane's head but not its priority, so only limits need the exact head.
        checks_all = (
            self._fleet.has_lost_workers or self._queue.throttled or (is_due and self._queue.turns)
        )
        self._fleet.has_lost_workers = False
        for reservation in list(self.by_lane.values()):
            reservation.windows = {}
            if checks_all or reservation.lane is None or reservation.lane.has_changed:
                self._follow_lane(reservation)
        if is_due:
            self._review()

    def _follow_lane(self, reservation: Reservation) -> None:
        lane = reservation.lane = self._queue.lanes.get(reservation.key)
        if not self._is_waiting(reservation, lane) or self._has_lost_worker(reservation):
            self._release(reservation)
        elif lane is not None:
            reservation.head, lane.has_changed = self._queue.head(lane), False

    def _review(self) -> None:
        """Review as many reservations as the work allows, beginning with the longest overdue."""
        self.review_at_ms = self._now_ms + limits.RESERVATION_REVIEW_MS
        self._hopeless.clear()
        work = self._fleet.work
        work_max = work.done + limits.RESERVATION_REVIEW_WORK_MAX
        for reservation in sorted(self.by_lane.values(), key=attrgetter("reviewed_ms")):
            if work.done >= work_max:
                return
            # A more urgent job may just have taken its worker.
            if reservation.key in self.by_lane and self._is_valid(reservation):
                reservation.reviewed_ms = self._now_ms
                self._fleet.freed.update(dict.fromkeys(reservation.workers))
                if (lane := self._queue.lanes.get(reservation.key)) is not None:
                    work.done += len(lane.parked_in or ())  # these lanes will ask again
                    self._widen(reservation, lane)

    def _has_lost_worker(self, reservation: Reservation) -> bool:
        for worker in reservation.workers:
            if (load := self._fleet.loads.get(worker)) is None or load.is_closed:
                return True
        return False

    def _is_waiting(self, one: Reservation, lane: Lane | None) -> bool:
        if self._original is not None:
            return True
        lane = lane or self._rate_lane(one)
        return lane is not None and one.idle.may_keep(lane, now_ms=self._now_ms)

    def _rate_lane(self, one: Reservation) -> Lane | None:
        """Where its job waits for a rate limit. It keeps its workers, or it might never have both."""
        _, lane = self._queue.find(one.head.seq) or (None, None)
        return lane if lane and lane.key == one.key and isinstance(lane.limit, tuple) else None

    def placed(self, lane: Lane, head: ReadyJob, loads: Sequence[WorkerLoad]) -> None:
        """The job is about to be proposed for these workers."""
        passes = [
            (one, load.id, self._how_to_pass(one, load, lane.need, head))
            for load in loads
            if (one := self._of(load))
            and self.is_for_another(load, lane, head)
            and self._is_valid(one)
        ]
        # Only now: computing a window forgets jobs that hold nothing yet.
        for one, worker, how in passes:
            one.workers[worker][head.run, head.job] = how or Pass.BEFORE
            one.idle.was_used |= how is None
        for touched in filter(None, map(self._of, loads)):
            touched.windows = {}
        self.head_left(lane)

    def head_left(self, lane: Lane) -> None:
        """The lane's head was placed or dropped, or waits for a limit now. The next reserves anew."""
        own = self.by_lane.get(lane.key)
        if own is not None and (lane.size or self._rate_lane(own) is None):
            self._release(own)

    def keep(self, lane: Lane, loads: Sequence[WorkerLoad]) -> None:
        """Reserve these workers for the lane's head, beside those it has: preemption makes room there."""
        own = self.by_lane.get(lane.key) or Reservation(
            lane.key, lane.need, self._queue.head(lane), reviewed_ms=self._now_ms
        )
        for load in loads:
            if (other := self._of(load)) is not None and other is not own:
                self._release(other)
            own.workers.setdefault(load.id, {})
            self._fleet.reserved[load.id] = lane.key
        own.windows, own.lane = {}, None
        self.by_lane[lane.key] = own

    # --- what placement asks -------------------------------------------------------------------

    def refuses(self, lane: Lane, head: ReadyJob, load: WorkerLoad) -> bool:
        """Whether the job must leave the worker's free room to an earlier one, which may reserve it now."""
        if load.id in self._fleet.reserved and self.keeps_out(lane, head, load):
            return True
        if not load.waiting and not any(load.rooms):
            return False
        self._let_reserve(load, lane, head)
        return self.keeps_out(lane, head, load)

    def keeps_out(self, lane: Lane, head: ReadyJob, load: WorkerLoad) -> bool:
        """Whether the worker already has a reservation that the job may not pass."""
        one = self._of(load)
        if one is None or one.key == lane.key or self._outranks(head, one):
            return False
        self._fleet.work.done += DECISION
        if not self._is_valid(one) or one.idle.is_stalled:
            return False
        return self._how_to_pass(one, load, lane.need, head) is None

    def is_for_another(self, load: WorkerLoad, lane: Lane, head: ReadyJob) -> bool:
        """Whether the worker is reserved for a job that this one does not outrank."""
        one = self._of(load)
        return one is not None and one.key != lane.key and not self._outranks(head, one)

    def could_start(self, lane: Lane) -> bool:
        """Whether enough workers would have room for the lane's head once their jobs have ended."""
        found = self._windows(lane, self.usable(lane))
        return len(list(islice(found, lane.need.nodes))) == lane.need.nodes

    def sample(self, lane: Lane) -> list[Window]:
        """The windows of some workers that the lane's head could wait for."""
        found = (window for _, window in self._windows(lane, self.usable(lane)))
        return list(islice(found, lane.need.nodes + limits.RESERVATION_CANDIDATES_MAX))

    def start_of(self, key: LaneKey, *, now_ms: int) -> Remaining | None:
        """When the lane's reservation is expected to be fulfilled; None without one. Changes nothing."""
        one = self.by_lane.get(key)
        if one is None:
            return None
        found = [
            self._window(self._fleet.loads[worker], one.need, dict(passed), now_ms=now_ms)
            for worker, passed in one.workers.items()
            if worker in self._fleet.loads
        ]
        first = sorted(filter(None, found), key=_start_ms)[: one.need.nodes]
        if len(first) < one.need.nodes:
            return None
        return Remaining(first[-1].start_ms, all(window.is_known for window in first))

    # --- who goes first ------------------------------------------------------------------------

    def _of(self, load: WorkerLoad) -> Reservation | None:
        key = self._fleet.reserved.get(load.id)
        return None if key is None else self.by_lane[key]

    def _outranks(self, job: ReadyJob, one: Reservation) -> bool:
        """Turns change all the time, so under fair share only a higher priority undoes a reservation."""
        if (self._original or self)._queue.turns is None:
            return _order(job) < _order(one.head)
        return job.urgency < one.head.urgency

    def _let_reserve(self, load: WorkerLoad, lane: Lane, head: ReadyJob) -> None:
        """Let a few of the lanes that the job would pass reserve. The others do so at later jobs."""
        if head is not self._passing:
            self._passing, self._tries_left = head, limits.RESERVATION_TRIES_MAX
        if not self._tries_left:
            return
        earlier = self._passed_lanes(load, lane, head)
        if len(earlier) > self._tries_left:
            # Lanes that never find a worker must not use up every try, so they share one in turn.
            failed = [other for other in earlier if other.unreserved_ms]
            failed.sort(key=attrgetter("unreserved_ms"))
            earlier = failed[:1] + [other for other in earlier if not other.unreserved_ms]
        for other in earlier[: self._tries_left]:
            self._tries_left -= 1
            self._fleet.work.done += DECISION + len(self.by_lane)  # it passes over their workers
            other.unreserved_ms = self._now_ms
            if self._is_limited(other):
                self._queue.wake(other)  # it has to wait for its limit first
            elif self._reserve(other, near=load):
                other.unreserved_ms = 0
            else:
                self._hopeless[other.key] = None

    def _passed_lanes(self, load: WorkerLoad, lane: Lane, head: ReadyJob) -> list[Lane]:
        """Return the parked lanes that go before the job and could reserve the worker, in order."""
        queue = self._queue
        lanes = self._lanes_to_check(load, beside=lane)
        self._fleet.work.done += len(lanes) * (1 + queue.standing_work)
        if len(self.by_lane) >= limits.RESERVATIONS_MAX:
            last = _order(self._last().head)
            lanes = [other for other in lanes if _order(queue.head(other)) < last]
        if (holder := self._of(load)) is not None:
            lanes = [other for other in lanes if self._outranks(queue.head(other), holder)]
        if queue.turns is None:
            order = _order(head)
            lanes = [other for other in lanes if _order(queue.head(other)) < order]
        else:
            standing = queue.lane_of(head).standing()
            lanes = [other for other in lanes if other.standing() < standing]
        return sorted(lanes, key=queue.standing)

    def _lanes_to_check(self, load: WorkerLoad, *, beside: Lane) -> list[Lane]:
        """Return parked lanes without a reservation that fit the idle worker. Many take turns."""
        rooms = [room.by_check for room in (load.waiting, *load.rooms) if room]
        self._fleet.work.done += sum(map(len, rooms)) // COMPARISONS_PER_UNIT
        able = (
            lane
            for lane in (rooms[0] if len(rooms) == 1 else heapq.merge(*rooms, key=CHECKED))
            if lane is not beside
            and lane.key not in self.by_lane
            and not (self._hopeless and lane.key in self._hopeless)
            and not filters.too_small(load, lane.need)
        )
        lanes = list(islice(able, self._share(limits.RESERVATION_LANES_MAX)))
        self._checks += 1
        for lane in lanes:
            assert lane.parked_in is not None
            lane.parked_in.mark_checked(lane, self._checks)
        return lanes

    def _share(self, most: int) -> int:
        """Return how far a search goes. With many reservations, nearly every placement causes one."""
        return max(1, most // (1 + len(self.by_lane) // limits.RESERVATIONS_THOROUGH_MAX))

    def _last(self) -> Reservation:
        return max(self.by_lane.values(), key=lambda reservation: _order(reservation.head))

    # --- choosing workers ----------------------------------------------------------------------

    def _reserve(self, lane: Lane, *, near: WorkerLoad) -> bool:
        best = self._best(lane, count=lane.need.nodes, near=near)
        if len(best) < lane.need.nodes:
            return False
        if len(self.by_lane) >= limits.RESERVATIONS_MAX:
            last = self._last()
            if _order(last.head) < _order(self._queue.head(lane)):
                return False
            self._release(last)
        self.keep(lane, [load for load, _ in best])
        return True

    def _widen(self, one: Reservation, lane: Lane) -> None:
        """Add a worker that is expected to have room twice as soon. The others stay: moving a reservation
        back and forth could starve it."""
        start_ms = one.nth(_start_ms).start_ms
        if start_ms > limits.RESERVATION_REVIEW_MS:
            for load, window in self._best(lane, count=1):
                if 2 * window.start_ms < start_ms:
                    self.keep(lane, [load])

    def _best(
        self, lane: Lane, *, count: int, near: WorkerLoad | None = None
    ) -> list[tuple[WorkerLoad, Window]]:
        """The workers that have room soonest, of a sample of those that the lane may take."""
        head = self._queue.head(lane)
        loads = (
            load
            for load in self.usable(lane, near=near)
            if (other := self._of(load)) is None or self._outranks(head, other)
        )
        sample = islice(
            self._windows(lane, loads), count + self._share(limits.RESERVATION_CANDIDATES_MAX)
        )
        return sorted(sample, key=lambda pair: (pair[1].start_ms, pair[0].level, pair[0].id))[
            :count
        ]

    def usable(
        self,
        lane: Lane,
        *,
        near: WorkerLoad | None = None,
        among: Container[WorkerLoad] | None = None,
    ) -> Iterator[WorkerLoad]:
        """Open workers that could run the lane's head if they were idle, `near` first. The rest begins
        elsewhere at each review, so that samples differ."""
        if lane.need.nodes == 1 and (pinned := pinned_load(self._fleet, lane)) is not None:
            yield pinned
            return
        members = self._fleet.pool(lane.need.shape).members.values()
        reviews = self._now_ms // limits.RESERVATION_REVIEW_MS
        first = reviews * limits.RESERVATION_CANDIDATES_MAX % max(1, len(members))
        others: Iterator[WorkerLoad] = chain(islice(members, first, None), islice(members, first))
        if among is not None:
            others = filter(among.__contains__, others)
        needs_port = lane.is_of_services or lane.need.nodes > 1
        for load in chain([near] if near else [], (one for one in others if one is not near)):
            if load.is_closed or filters.too_small(load, lane.need) or load.id in lane.avoids:
                continue
            if not needs_port or not filters.lacks_port(
                load, self._state, port=lane.port, service=lane.service
            ):
                yield load

    # --- windows -------------------------------------------------------------------------------

    def _windows(
        self, lane: Lane, loads: Iterator[WorkerLoad]
    ) -> Iterator[tuple[WorkerLoad, Window]]:
        for load in loads:
            if window := self._window(load, lane.need, {}, now_ms=self._now_ms):
                yield load, window

    def _window(
        self, load: WorkerLoad, need: Need, passed: dict[JobKey, Pass], *, now_ms: int
    ) -> Window | None:
        """A waiting task may wait for anything, so what it does not lend never comes free."""
        self._fleet.work.done += (2 + max(load.count, len(load.held))) * DECISION
        if filters.has_too_many_lenders(load, need):
            return None
        spare = {
            name: filters.available(load, need, name) - amount
            for name, amount in taken(need.demand.resources, load.totals)
            if amount
        }
        if spare.get(MILLI, -1) >= 0 and filters.lacks_card(load, need):
            spare[MILLI] = -1  # the sum suffices, but a job must leave one of the cards
        holders = holders_of(load, passed=passed) if load.shared else ()
        occupants = [
            Occupant(
                hold.job,
                ()
                if hold.process and hold not in holders
                else taken(hold.need.demand.resources, load.totals),
                self._estimates.left(hold.job, attempt, now_ms=now_ms),
            )
            for attempt, hold in holds_of(load)
            if not hold.is_lent
        ]
        return window_of(spare, occupants, passed)

    def _is_valid(self, one: Reservation) -> bool:
        """Compute its windows. Release it if its job could not start even when they end."""
        if one.windows:
            return True
        lane = self._queue.lanes.get(one.key)
        if lane is not None and self._is_limited(lane):
            self._queue.wake(lane)
            self._release(one)
            return False
        for worker, passed in one.workers.items():
            load = self._fleet.loads[worker]
            window = self._window(load, one.need, passed, now_ms=self._now_ms)
            is_unfit = filters.is_unfit(load, one.need) or filters.lacks_time(load, one.need)
            if window is None or is_unfit:
                self._release(one)
                return False
            one.windows[worker] = window
        one.idle.update(self._state, one.head, one.windows.values(), now_ms=self._now_ms)
        return True

    def _how_to_pass(
        self, one: Reservation, load: WorkerLoad, need: Need, job: ReadyJob
    ) -> Pass | None:
        window = one.windows[load.id]
        open_ms, awaited = max(window.open_ms, one.idle.rate_open_ms), window.awaited
        if len(one.windows) > 1:
            open_ms = max(open_ms, one.nth(_open_ms).open_ms)
            awaited = {key: None for other in one.windows.values() for key in other.awaited}
        return how_to_pass(
            self._state,
            self._estimates,
            job,
            taken(need.demand.resources, load.totals),
            window=window,
            open_ms=open_ms,
            awaited=awaited,
        )

    def _release(self, one: Reservation) -> None:
        del self.by_lane[one.key]
        self._hopeless.clear()
        for worker in one.workers:
            del self._fleet.reserved[worker]
            if worker in self._fleet.loads:
                self._fleet.freed[worker] = None


def _order(job: ReadyJob) -> tuple[int, ...]:
    """The order of the queue without its preference for child jobs, of which there may be no end."""
    return job.urgency, job.place, job.path, job.seq


def _start_ms(window: Window) -> int:
    return window.start_ms


def _open_ms(window: Window) -> int:
    return window.open_ms
