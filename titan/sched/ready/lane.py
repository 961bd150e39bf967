"""A lane of the ready queue: the jobs with one demand, and where they are parked."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from operator import attrgetter, le
from typing import Final

from titan import limits
from titan.fsm.rules.shared_slots import Overlap
from titan.fsm.state.model import Demand
from titan.fsm.state.sharing import WindowId
from titan.ids import WorkerId
from titan.sched.demand import Borrows, Need
from titan.sched.hold import JobKey
from titan.sched.ready.fair_line import FairLine
from titan.sched.ready.priority_line import PriorityLine, ReadyJob
from titan.spec.worker_policy import JobTraits

LaneKey = tuple[
    Demand, WorkerId, int, Borrows, JobTraits | None, int, JobKey | None, Overlap | None
]
Limit = str | tuple[WindowId, ...]  # the quota of a team, or all rates of a job
Standing = tuple[tuple[float, ...], ReadyJob]  # the lowest goes first
NO_SERVICE: Final = -1  # in place of a port
_LAST_AMOUNT: Final = attrgetter("last_amount")
CHECKED: Final = attrgetter("checked")


class Lane:
    """Ready jobs that ask for exactly the same thing, so what one cannot have none can."""

    __slots__ = (
        "ahead",
        "avoids",
        "behind",
        "checked",
        "entered",
        "first_amounts",
        "has_changed",
        "is_of_services",
        "key",
        "known_head",
        "last_amount",
        "limit",
        "line",
        "need",
        "number",
        "parked_in",
        "parked_with",
        "passed",
        "port",
        "prefers",
        "service",
        "size",
        "unreserved_ms",
    )  # fmt: skip

    def __init__(self, key: LaneKey, *, need: Need, number: int) -> None:
        self.key = key
        self.need = need
        # What a worker must have free, for scans of many lanes. A call may join a running process.
        amounts = [0 if need.overlap else amount for _, amount in need.others] or [0]
        self.first_amounts, self.last_amount = tuple(amounts[:-1]), amounts[-1]
        self.number = number
        self.prefers: WorkerId = key[1]
        self.port = key[2]  # that services must have; 0 when any will do
        self.service = key[6]  # if a port may be withheld from it, but not from other services
        # Services go where they were if there is room, else elsewhere; they never wait on a worker.
        self.is_of_services = self.port != NO_SERVICE
        self.avoids: dict[
            WorkerId, None
        ] = {}  # there its head would starve jobs: `run_services.py`
        self.line: PriorityLine | FairLine = PriorityLine()  # with stale entries
        self.entered: ReadyJob | None = None  # the head it competes with
        self.known_head: ReadyJob | None = None  # until its jobs change, unless turns decide
        self.has_changed = True  # jobs have come or gone since its reservation last looked
        self.size = 0  # live entries
        self.parked_in: Room | None = None  # the waiting room, while parked
        self.parked_with: ReadyJob | None = None  # the head that found no room
        self.ahead: dict[int, Lane] = {}  # parked lanes to which it left a place, by number
        self.behind: dict[int, Lane] = {}  # those that did so for this one
        self.checked = 0  # the number of the last check for whether it should reserve
        self.unreserved_ms = 0  # when it last found no worker to reserve
        self.limit: Limit | None = None  # of a throttled lane, which never competes
        self.passed: ReadyJob | None = None  # its job that was let through and is still queued

    @property
    def is_awake(self) -> bool:
        """Whether it has jobs and is not parked."""
        return self.size > 0 and self.parked_in is None

    def standing(self) -> Standing:
        """While accounts take turns: how its head compares with those of other lanes."""
        assert isinstance(self.line, FairLine)
        return self.line.standing()

    def wake(self) -> bool:
        """Leave the waiting room; answers whether it was in one."""
        if self.parked_in is None:
            return False
        self.parked_in.remove(self)
        self.parked_in = None
        for other in self.ahead.values():
            del other.behind[self.number]
        self.ahead = {}
        return True

    def park(self, room: Room, *, head: ReadyJob) -> None:
        """Wait in `room`, where there is none for `head`, until somebody wakes it."""
        self.parked_with = head
        self.parked_in = room
        room.add(self)

    def give_way(self, others: Iterable[Lane]) -> None:
        """While parked: wake as well when one of these, parked with more urgent heads, does."""
        for other in others:
            self.ahead[other.number] = other
            other.behind[self.number] = self


class Room(dict[int, Lane]):
    """Parked lanes by number, with indexes that spare a job's end a pass over all of them."""

    __slots__ = ("_by_size", "by_check")

    def __init__(self) -> None:
        self.by_check: list[Lane] = []  # sorted by `Lane.checked`
        self._by_size: dict[tuple[int, ...], list[Lane]] = {}  # each sorted by its last amount

    def add(self, lane: Lane) -> None:
        """Take in a lane that is being parked."""
        self[lane.number] = lane
        insort(self.by_check, lane, key=CHECKED)
        insort(self._by_size.setdefault(lane.first_amounts, []), lane, key=_LAST_AMOUNT)

    def remove(self, lane: Lane) -> None:
        """Forget a lane that has woken."""
        del self[lane.number]
        lanes = self.by_check
        del lanes[lanes.index(lane, bisect_left(lanes, lane.checked, key=CHECKED))]
        lanes = self._by_size[lane.first_amounts]
        del lanes[lanes.index(lane, bisect_left(lanes, lane.last_amount, key=_LAST_AMOUNT))]
        if not lanes:
            del self._by_size[lane.first_amounts]

    def mark_checked(self, lane: Lane, check: int) -> None:
        """Record the newest check for whether the lane should reserve."""
        lane.checked = check
        self.by_check.remove(lane)
        self.by_check.append(lane)

    def fitting(self, free: Sequence[float]) -> list[Lane]:
        """Return the lanes that need at most these amounts. All must ask for the same resources."""
        found: list[Lane] = []
        for amounts, lanes in self._by_size.items():
            if all(map(le, amounts, free)):
                found += lanes[: bisect_right(lanes, free[-1] if free else 0, key=_LAST_AMOUNT)]
        return found


class LaneOrder:
    """All lanes sorted by their heads. Those that have changed move only when the order is needed."""

    def __init__(self) -> None:
        self.lanes: list[Lane] = []
        self.changed: dict[Lane, None] = {}
        self._heads: dict[Lane, ReadyJob] = {}  # by which they are sorted

    def update(self, head_of: Callable[[Lane], ReadyJob]) -> bool:
        """Move some of the lanes that have changed, and return whether all are in order now."""
        for lane in list(islice(self.changed, limits.INTAKE_PER_PLAN_MAX)):
            self.remove(lane)
            self._heads[lane] = head_of(lane)
            insort(self.lanes, lane, key=self._heads.__getitem__)
        return not self.changed

    def remove(self, lane: Lane) -> None:
        """Forget a lane that has changed."""
        del self.changed[lane]
        if (head := self._heads.get(lane)) is not None:
            start = bisect_left(self.lanes, head, key=self._heads.__getitem__)
            del self.lanes[self.lanes.index(lane, start)], self._heads[lane]
