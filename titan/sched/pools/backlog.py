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
    unqueued = planner.heads.by_lane()
    for number, (lane, counted) in enumerate(planner.wanting_workers(), start=1):
        if number % limits.BACKLOGS_PER_TURN == 0:
            yield ()
        # Jobs may have started since the first slice.
        waiting = min(counted, lane.size and lane.size + unqueued[lane])
        if not waiting or pinned_load(planner.fleet, lane) is not None:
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


class Rooms(msgspec.Struct, eq=False):
    """Some workers that do not exist yet, each of which would have this much free."""

    count: int
    slots: int
    free: Mapping[str, int]
    empty: Rooms | None = None  # the same workers without jobs
    share: float = 1.0  # that is free of the scarcest resource

    def take(self, backlog: Backlog, *, left: int) -> tuple[int, list[Rooms]]:
        """Split off the workers that `left` jobs would use. Return the jobs still left, and those."""
        need, each = backlog.need, backlog.count  # A worker takes at most one rank of each job.
        if need.slots:
            each = min(each, self.slots // need.slots)
        for name, amount in need.others:
            each = min(each, self.free.get(name, 0) // amount)
        used: list[Rooms] = []
        while self.count > 0 and (jobs := min(each, left)) > 0:
            count = min(self.count, left // jobs)
            used.append(self._with(need, jobs=jobs, count=count))
            self.count, left = self.count - count, left - count * jobs
        return left, used

    def _with(self, need: Need, *, jobs: int, count: int) -> Rooms:
        empty, slots, free = self.empty or self, self.slots - need.slots * jobs, dict(self.free)
        share = min(self.share, slots / max(1, empty.slots))
        for name, amount in need.others:
            free[name] -= amount * jobs
            share = min(share, free[name] / empty.free[name])
        return Rooms(count, slots, free, empty, share)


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
