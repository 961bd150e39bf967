"""Ready jobs: one lane per demand and preferred worker, ordered by priority, then as `ReadyJob` says.

A lane whose head finds no worker is parked by the planner and costs nothing until room appears; lanes
that are not parked compete by their heads. Removal is lazy: an entry left in a line is stale unless
the queue still knows it. Once jobs of several pipelines wait together these take turns (`turns.py`), and
jobs under a quota or a rate stand apart, in throttled lanes (`placing/throttle.py`).
"""

from __future__ import annotations

import heapq
from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from typing import cast

from msgspec.structs import replace

from titan import limits
from titan.fsm.rules.shared_slots import Overlap
from titan.fsm.state.model import Demand
from titan.ids import WorkerId
from titan.limits import TURNS_RERANKED_MAX
from titan.sched.demand import Borrows, Shape, need_of
from titan.sched.hold import JobKey
from titan.sched.ready.fair_line import FairLine
from titan.sched.ready.lane import NO_SERVICE, Lane, LaneKey, LaneOrder, Limit, Standing
from titan.sched.ready.priority_line import PriorityLine, ReadyJob
from titan.sched.ready.turns import Flow, Turns
from titan.sched.work import COMPARISONS_PER_UNIT, DECISION
from titan.spec.worker_policy import JobTraits


class ReadyQueue:
    """All lanes."""

    def __init__(self) -> None:
        self.lanes: dict[LaneKey, Lane] = {}
        self._where: dict[int, tuple[ReadyJob, Lane]] = {}  # seq → entry
        self._race: list[tuple[ReadyJob, int, Lane]] = []  # heads of lanes that are not parked
        self._shapes: dict[Shape, int] = {}  # how many lanes have each
        self._lane_count = 0
        self.is_partial = False  # packed calls wait outside: see `packed_heads.py`
        self._order = LaneOrder()
        self.flow: Flow = ("", "", "")  # of all jobs, while there are no `turns`
        self.turns: Turns | None = None  # all below is empty without them
        self.fair_race = FairRace()
        self.throttled: dict[Limit, dict[LaneKey, Lane]] = {}
        self._passed: dict[
            int, list[Lane]
        ] = {}  # seq → the throttled lanes that have let it through
        self.eased: dict[Lane, None] = {}  # throttled lanes whose limit may have room

    def __len__(self) -> int:
        return len(self._where)

    def find(self, seq: int) -> tuple[ReadyJob, Lane] | None:
        """The queued job with this number and its lane."""
        return self._where.get(seq)

    def add(
        self,
        entry: ReadyJob,
        *,
        demand: Demand,
        prefers: WorkerId,
        port: int = NO_SERVICE,
        limit: Limit | None = None,
        traits: JobTraits | None = None,
        nodes: int = 1,
        service: JobKey | None = None,
        overlap: Overlap | None = None,
    ) -> Lane:
        """Queue a job; one that is queued already moves when its place has changed. Answers its lane."""
        borrows = Borrows.ALL if entry.height else Borrows.UNUSED
        if port != NO_SERVICE:
            borrows = Borrows.NOTHING
        key = (demand, prefers, port, borrows, traits, nodes, service, overlap)
        known = self._where.get(entry.seq)
        if known is not None:
            if known[0] == entry and known[1].key == key:
                return known[1]
            self.discard(entry.seq)
        lane = (
            self._throttled(key, limit, entry) if limit else self.lanes.get(key) or self._open(key)
        )
        is_first = lane.line.add(entry)
        lane.size += 1
        lane.known_head, lane.has_changed = None, True
        self._order.changed[lane] = None
        self._where[entry.seq] = (entry, lane)
        if self.turns is not None:
            self.turns.team_of(entry.run).ready += 1
        if lane.parked_in is None and is_first and not limit:
            self._enter(lane)
        return lane

    def discard(self, seq: int) -> None:
        """Take a job out; no effect when it is not queued."""
        known = self._where.pop(seq, None)
        if known is None:
            return
        entry, lane = known
        if self.turns is not None:
            self.turns.team_of(entry.run).ready -= 1
            self._has_left(entry, lane)
        lane.size -= 1
        lane.known_head, lane.has_changed = None, True
        self._order.changed[lane] = None
        if lane.behind:
            self._let_go_on(lane)  # the job may have been the one to which they left a place
        if lane.size == 0:
            self._close(lane)
        elif lane.line.length > 2 * lane.size + 64:
            lane.line.keep(lambda entry: self._is_live(entry, lane))

    def best(self) -> Lane | None:
        """The lane that is not parked with the most urgent head; None when all wait."""
        if self.turns is not None:
            return self.fair_race.best()
        race = self._race
        while race:
            head, _, lane = race[0]
            entered = lane.entered
            if entered is None or entered != head:
                heapq.heappop(race)  # the lane has entered again with another head
            elif lane.parked_in is not None or not lane.size:
                heapq.heappop(race)
                lane.entered = None
            elif self._is_live(entered, lane):
                return lane
            else:
                heapq.heappop(race)
                self._enter(lane)
        return None

    def head(self, lane: Lane) -> ReadyJob:
        """The lane's most urgent job."""
        if lane.known_head is not None:
            return lane.known_head
        line = lane.line
        first = line.first()
        while not self._is_live(first, lane):
            assert isinstance(line, PriorityLine)
            line.drop(first)
            first = line.first()
        if self.turns is None:
            lane.known_head = first
        return first

    def samples(self, lane: Lane) -> list[ReadyJob]:
        """One job of each account that waits in the lane."""
        return lane.line.samples(lambda entry: self._is_live(entry, lane))

    def standing(self, lane: Lane) -> Standing:
        """Return the key by which the lane compares with others. The lowest goes first."""
        return ((), self.head(lane)) if self.turns is None else lane.standing()

    def heads_in_order(self, lanes: Collection[Lane]) -> Iterator[ReadyJob]:
        """Yield the heads of those lanes that are parked, by standing. No job may come or go meanwhile.

        Under fair share it ends after the highest priority, whose entries may all have been stale.
        """
        is_many = len(lanes) * COMPARISONS_PER_UNIT > len(self.lanes)
        if self.turns is None and is_many and self._order.update(self.head):
            wanted = filter(lanes.__contains__, self._order.lanes)
            yield from (self.head(lane) for lane in wanted if lane.parked_in is not None)
            return
        parked = [lane for lane in lanes if lane.parked_in is not None]
        if self.turns is not None and parked:
            yield from FairLine.in_order(cast("list[FairLine]", [lane.line for lane in parked]))
            return
        heads = list(map(self.head, parked))
        heapq.heapify(heads)
        while heads:
            yield heapq.heappop(heads)

    @property
    def standing_work(self) -> int:
        """The work of one `standing`, which compares the teams that wait in the lane."""
        return 1 if self.turns is None else DECISION + len(self.turns.root.waiting) // 4

    def goes_before(self, lane: Lane, head: ReadyJob) -> bool:
        """Whether the lane's turn comes before that of the head of another."""
        if self.turns is None:
            return self.head(lane) < head
        return lane.standing() < self._where[head.seq][1].standing()

    def jobs_in(self, lanes: Iterable[Lane]) -> Iterator[ReadyJob]:
        """In no order. Of a queue that `is_long`, only among those that have waited longest."""
        wanted = dict.fromkeys(lanes)
        oldest = islice(self._where.values(), self._compared_max)
        return (entry for entry, lane in oldest if lane in wanted)

    @property
    def is_long(self) -> bool:
        """Whether a leader that looked at every job would be silent for too long."""
        return self.is_partial or len(self._where) > self._compared_max

    @property
    def _compared_max(self) -> int:
        """Under fair share, each run costs far more to compare than its further jobs."""
        has_many_runs = self.turns is not None and self.turns.live_runs > limits.WHY_RUNS_MAX
        return limits.WHY_RUNS_MAX if has_many_runs else limits.WHY_JOBS_MAX

    def shed(self) -> bool:
        """Free some jobs of a queue that is never used again; whether more are left."""
        empty = PriorityLine()
        for _ in range(min(len(self._where), limits.FREED_AT_ONCE)):
            _, (_, lane) = self._where.popitem()
            lane.line = empty
        if not self._where:
            self._where.clear()  # its table too
        return bool(self._where)

    def lane_of(self, entry: ReadyJob) -> Lane:
        """Where a queued job stands."""
        return self._where[entry.seq][1]

    def wake(self, lane: Lane) -> None:
        """Let a parked lane compete again, and those that gave way to it: each in its turn."""
        if lane.wake():
            self._enter(lane)
            if lane.behind:
                self._let_go_on(lane)

    def _let_go_on(self, lane: Lane) -> None:
        """Wake the lanes that gave way to this one, those that gave way to them, and so on."""
        woken = [lane]
        while woken:
            for other in list(woken.pop().behind.values()):
                if other.wake():
                    self._enter(other)
                    woken.append(other)

    def has_shape(self, shape: Shape) -> bool:
        """Whether any queued job has this shape."""
        return shape in self._shapes

    @property
    def is_settled(self) -> bool:
        """Whether every lane waits for room: planning on would change nothing."""
        return self.best() is None

    # --- turns and limits ----------------------------------------------------------------------

    def start_turns(self, turns: Turns) -> None:
        """From now on accounts take turns; what waits so far is of `flow`."""
        self.turns, self._race = turns, []
        turns.open(self.flow).path[0].ready = len(self)
        for lane in self.lanes.values():
            assert isinstance(lane.line, PriorityLine)
            line = self._fair_line(lane)
            line.adopt(lane.line, turns.open(self.flow))
            lane.line, lane.known_head = line, None
            self.fair_race.enter(lane)

    def stop_turns(self) -> None:
        """Nothing waits."""
        assert not self._where
        self.turns, self.fair_race = None, FairRace()

    def throttle(self, entry: ReadyJob, limit: Limit) -> None:
        """Let a queued job wait for the limit instead of a worker. One that waits for the quota keeps
        its turn at its rates: else all jobs behind it would follow, and come back."""
        passed = self._passed.get(entry.seq, [])
        keeps = isinstance(limit, str) and passed and passed[0].limit != limit
        at_rates = [passed.pop(0)] if keeps else []
        self._move(entry, self._throttled(self.lane_of(entry).key, limit, entry))
        if at_rates:
            self._passed[entry.seq] = at_rates

    def ease(self, team: str) -> None:
        """Its quota may have more room than before."""
        if team in self.throttled:
            self.eased.update(dict.fromkeys(self.throttled[team].values()))

    def let_through(self, apart: Lane) -> None:
        """The head of a throttled lane competes for workers."""
        head, lane = self.head(apart), self.lanes.get(apart.key) or self._open(apart.key)
        before = self._passed.pop(head.seq, [])
        self._move(head, lane)
        apart.passed = head
        self._passed[head.seq] = [*before, apart]
        self.wake(lane)  # this job may pass a reservation that its head could not
        self._enter(lane)

    def throttled_lanes(self) -> Iterator[tuple[Lane, Limit | None]]:
        """Each with the limit that it waits for; None when that has room and it waits for workers."""
        for lanes in self.throttled.values():
            for lane in lanes.values():
                front = lane if lane.passed is None else self.lane_of(lane.passed)
                yield lane, front.limit if front.passed is None else None

    def has_team(self, lane: Lane, team: str) -> bool:
        """Whether jobs of the namespace wait in the lane, or did so recently."""
        return lane.line.has_team(team) if isinstance(lane.line, FairLine) else self.flow[0] == team

    def for_workers(self) -> list[Lane]:
        """The lanes that no limit keeps back."""
        return [*self.lanes.values(), *(one for one, limit in self.throttled_lanes() if not limit)]

    def _throttled(self, key: LaneKey, limit: Limit, entry: ReadyJob) -> Lane:
        """The lane that the entry is about to join."""
        lanes = self.throttled.setdefault(limit, {})
        lane = lanes.get(key)
        if lane is None:
            lane = lanes[key] = Lane(
                key,
                need=need_of(key[0], borrows=key[3], traits=key[4], nodes=key[5], overlap=key[7]),
                number=0,
            )
            lane.limit, lane.line = limit, self._fair_line(lane)
        if lane.passed is not None and entry.urgency < lane.passed.urgency:
            lane.passed = None  # it need not wait until that one is placed
        self.eased[lane] = None
        return lane

    def _move(self, entry: ReadyJob, lane: Lane) -> None:
        """It joins before it leaves, so that its account never stops waiting."""
        copy = replace(entry)  # the line may still hold the entry itself, as a stale one
        lane.line.add(copy)
        lane.size += 1
        lane.has_changed = True
        assert self.turns is not None
        self.turns.team_of(entry.run).ready += 1
        self.discard(entry.seq)
        self._where[entry.seq] = (copy, lane)

    def _has_left(self, entry: ReadyJob, lane: Lane) -> None:
        if lane.limit is not None:
            self.eased[lane] = None  # the next may cost less
        for apart in self._passed.pop(entry.seq, ()):
            if apart.passed == entry:
                apart.passed = None
                self.eased[apart] = None

    def _fair_line(self, lane: Lane) -> FairLine:
        assert self.turns is not None
        return FairLine(self.turns, is_live=lambda entry: self._is_live(entry, lane))

    # --- lanes ---------------------------------------------------------------------------------

    def _open(self, key: LaneKey) -> Lane:
        self._lane_count += 1
        lane = self.lanes[key] = Lane(
            key,
            need=need_of(key[0], borrows=key[3], traits=key[4], nodes=key[5], overlap=key[7]),
            number=self._lane_count,
        )
        if self.turns is not None:
            lane.line = self._fair_line(lane)
        shape = lane.need.shape
        self._shapes[shape] = self._shapes.get(shape, 0) + 1
        return lane

    def _close(self, lane: Lane) -> None:
        self._order.remove(lane)
        if self.turns is not None:
            lane.line.keep(lambda _: False)  # its accounts stop waiting
            lane.line = PriorityLine()  # the other refers back to the lane
        if lane.limit is not None:
            del self.throttled[lane.limit][lane.key]
            if not self.throttled[lane.limit]:
                del self.throttled[lane.limit]
            return
        lane.wake()
        del self.lanes[lane.key]
        shape = lane.need.shape
        self._shapes[shape] -= 1
        if not self._shapes[shape]:
            del self._shapes[shape]

    def _enter(self, lane: Lane) -> None:
        if self.turns is not None:
            self.fair_race.enter(lane)
            return
        head = self.head(lane)
        if head is not lane.entered:
            lane.entered = head
            heapq.heappush(self._race, (head, lane.number, lane))
            if len(self._race) > 4 * len(self.lanes) + 64:
                self._sweep_race()

    def _sweep_race(self) -> None:
        entered = [(ln.entered, ln) for ln in self.lanes.values() if ln.parked_in is None]
        self._race = [(e, lane.number, lane) for e, lane in entered if e]
        heapq.heapify(self._race)
        for lane in self.lanes.values():
            if lane.parked_in is not None:
                lane.entered = None

    def _is_live(self, entry: ReadyJob, lane: Lane) -> bool:
        known = self._where.get(entry.seq)
        return known is not None and known[0] is entry and known[1] is lane


# Which lane is next while accounts take turns: the one whose head has the best standing.
#
# Standings change with every placement, so those in the heap are bounds that are checked when they come to
# the top. Priorities always hold; among many lanes of one priority the order is nearly that of the ranks.


class FairRace:
    """The lanes that are not parked."""

    def __init__(self) -> None:
        self._entered: dict[Lane, None] = {}  # whose standing has yet to be found
        self._standings: dict[Lane, Standing] = {}
        self._heap: list[tuple[Standing, int, Lane]] = []

    def enter(self, lane: Lane) -> None:
        """The lane competes, perhaps with another head."""
        self._entered[lane] = None

    def restart(self, *, effort: float) -> None:
        """Ranks may have fallen, so standings are found anew. Among many lanes, a few take turns."""
        for lane in list(islice(self._standings, int(limits.TURNS_RESTARTED_MAX * effort))):
            del self._standings[lane]
            self._entered[lane] = None
        if len(self._heap) > 2 * len(self._standings):
            self._heap = [(known, lane.number, lane) for lane, known in self._standings.items()]
            heapq.heapify(self._heap)

    def rank_surplus(self) -> bool:
        """Rank one lane if too many have entered for one call of `best`. Return whether it did."""
        if is_surplus := len(self._entered) > limits.TURNS_RESTARTED_MAX:
            self._rank_one()
        return is_surplus

    def _rank_one(self) -> None:
        lane, _ = self._entered.popitem()
        if lane.is_awake:
            self._push(lane, lane.standing())

    def best(self) -> Lane | None:
        """None when all wait."""
        if len(self._entered) == 1 and not self._heap:
            (lane,) = self._entered
            if lane.is_awake:
                return lane
        while self._entered:
            self._rank_one()
        return self._top()

    def _top(self) -> Lane | None:
        reranked = 0
        while self._heap:
            known, _, lane = self._heap[0]
            if self._standings.get(lane) is not known:
                heapq.heappop(self._heap)
            elif not lane.is_awake:
                del self._standings[lane]
            else:
                now = lane.standing()
                if now <= known:
                    return lane
                self._push(lane, now)
                reranked += 1
                if reranked >= TURNS_RERANKED_MAX and now[1].urgency == known[1].urgency:
                    return lane
        return None

    def _push(self, lane: Lane, standing: Standing) -> None:
        if self._standings.get(lane) != standing:
            self._standings[lane] = standing
            heapq.heappush(self._heap, (standing, lane.number, lane))
