"""What waits for workers that do not exist yet: the ready queue by demand, for the autoscaler.

Counts only jobs that more workers would help: not those that wait for one certain worker.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from titan import limits
from titan.fsm.kernel.slices import Sliced
from titan.sched.demand import Need
from titan.sched.planner import Planner
from titan.sched.workers import filters
from titan.sched.workers.fleet import pinned_load
from titan.spec.gpu_shares import with_parts


class Backlog(msgspec.Struct, frozen=True):
    """Ready jobs of one demand for which no worker has room."""

    need: Need
    count: int
    urgency: int = 0  # of the most urgent one; smaller goes first
    since_ms: int = 0  # since when some have waited without a break
    with_room: int = 0  # for multi-node jobs: workers that could start a rank now

    @property
    def places(self) -> int:
        """How many more places on workers it needs: one per job, or per rank."""
        return self.count * self.need.nodes - self.with_room


def backlogs(planner: Planner) -> Sliced[list[Backlog]]:
    """The queue by demand, most urgent first. What a plan under way would place may be among them."""
    found: dict[object, Backlog] = {}
    for number, (lane, waiting) in enumerate(planner.wanting_workers(), start=1):
        if number % limits.BACKLOGS_PER_TURN == 0:
            yield ()
        if not lane.size or not waiting or pinned_load(planner.fleet, lane) is not None:
            continue
        urgency = planner.queue.head(lane).urgency
        key, count = (lane.need.demand, lane.need.nodes, lane.need.traits), waiting
        if lane.need.overlap is not None:  # each process needs a place, not each call
            count = -(-waiting // lane.need.overlap.calls_max)
        if (known := found.get(key)) is not None:
            count, urgency = known.count + count, min(urgency, known.urgency)
        found[key] = Backlog(lane.need, count, urgency, with_room=_with_room(planner, lane.need))
    return sorted(found.values(), key=lambda one: (one.urgency, one.need.demand, -one.need.time_ms))


def _with_room(planner: Planner, need: Need) -> int:
    if need.nodes == 1:
        return 0
    return sum(filters.trace(load, need) is None for load in planner.fleet.loads.values())


class Room:
    """One worker as it would be when it is empty, filled in the mind."""

    __slots__ = ("free", "slots")

    def __init__(self, *, slots: int, resources: Mapping[str, int]) -> None:
        self.slots = slots
        self.free = with_parts(resources)

    def take(self, need: Need, count: int) -> int:
        """Put in as many of `count` such jobs as fit; answers how many did."""
        fits = count
        if need.slots:
            fits = min(fits, self.slots // need.slots)
        for name, amount in need.others:
            fits = min(fits, self.free.get(name, 0) // amount)
        if fits > 0:
            self.slots -= need.slots * fits
            for name, amount in need.others:
                self.free[name] -= amount * fits
        return max(0, fits)


def lacks(
    need: Need, *, capabilities: tuple[str, ...], slots: int, resources: Mapping[str, int]
) -> str:
    """What an empty worker of this kind lacks for the job: a tag or a resource; "" when it would do."""
    tag = filters.lacks_tags(capabilities, need.requirement)
    if tag:
        return tag
    if need.slots > slots:
        return "slots"
    offers = with_parts(resources)
    for name, amount in need.others:
        if amount > offers.get(name, 0):
            return name
    return ""
