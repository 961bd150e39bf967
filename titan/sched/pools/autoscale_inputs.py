"""What a leader remembers to see how the fleet does: who has been idle and what has waited, since when.

Not in the state: a new leader begins to count anew, which only makes it slower to act. Pure; told of
events and asked for a `Situation` from time to time.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from titan import limits
from titan.fsm.kernel.events import AnyEvent, AttemptAssigned
from titan.fsm.kernel.slices import Sliced
from titan.fsm.state.model import Demand, State, Worker
from titan.fsm.state.records import AWAITED, Launch
from titan.fsm.workers.pool_views import provider_message
from titan.ids import WorkerId
from titan.sched.planner import Planner
from titan.sched.pools.autoscale import Member, Situation
from titan.sched.pools.backlog import Backlog, backlogs


class FleetObserver:
    """The memory of one leadership."""

    def __init__(self) -> None:
        self._idle_since_ms: dict[WorkerId, int] = {}
        self._waiting_since_ms: dict[Demand, int] = {}
        self._surplus_since_ms: dict[str, int] = {}  # by launch

    def observe(self, events: Iterable[AnyEvent]) -> None:
        """Whoever was given work between two looks was not idle, however short it was."""
        for event in events:
            if type(event) is AttemptAssigned:
                self._idle_since_ms.pop(event.worker, None)

    def look(self, state: State, planner: Planner, *, now_ms: int) -> Sliced[Situation]:
        """Return the situation. Only the queue is read in slices, so workers and launches are current."""
        waiting = self._dated((yield from backlogs(planner)), now_ms=now_ms)
        if len(waiting) > limits.BACKLOGS_PER_TURN:
            yield ()
        online = [
            worker
            for worker in state.workers.values()
            if (worker.ephemeral or worker.pool) and worker.online
        ]
        pending: dict[str, int] = {}
        told: dict[str, list[Launch]] = {}
        for launch in state.launches.values():
            if launch.message:
                told.setdefault(launch.pool, []).append(launch)
            if launch.state in AWAITED:
                pending[launch.pool] = pending.get(launch.pool, 0) + 1
        return Situation(
            now_ms=now_ms,
            pools=state.pools,
            members=self._members(online, now_ms=now_ms),
            pending=pending,
            backlogs=waiting,
            messages={
                name: provider_message(pool, told.get(name, ()))
                for name, pool in state.pools.items()
            },
        )

    def unneeded(self, state: State, surplus: Mapping[str, int], *, now_ms: int) -> list[Launch]:
        """Queued launches to cancel: the newest, once they have been surplus for the pool's idle time.

        The wait keeps a place in the other system's queue through a short lull.
        """
        left, found = dict(surplus), []
        for launch in reversed(state.launches.values()) if any(left.values()) else ():
            if launch.is_queued and not launch.is_manual and left.get(launch.pool):
                left[launch.pool] -= 1
                found.append(launch)
        since = {one.id: self._surplus_since_ms.get(one.id, now_ms) for one in found}
        self._surplus_since_ms = since
        return [one for one in found if now_ms - since[one.id] >= state.pools[one.pool].idle_ms]

    def _members(self, online: list[Worker], *, now_ms: int) -> list[Member]:
        idle = {
            worker.id: self._idle_since_ms.get(worker.id, now_ms)
            for worker in online
            if not worker.live
        }
        self._idle_since_ms = idle
        return [
            Member(
                worker=worker.id,
                pool=worker.pool,
                ephemeral=worker.ephemeral,
                idle_ms=worker.idle_ms,
                idle_since_ms=idle.get(worker.id),
                ends_ms=worker.ends_ms,
                is_leaving=worker.mode == "draining",
            )
            for worker in online
        ]

    def _dated(self, found: list[Backlog], *, now_ms: int) -> list[Backlog]:
        dates = {
            one.need.demand: self._waiting_since_ms.get(one.need.demand, now_ms) for one in found
        }
        self._waiting_since_ms = dates
        return [msgspec.structs.replace(one, since_ms=dates[one.need.demand]) for one in found]
