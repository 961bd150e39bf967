"""Would the planner assign this job, and would it if something were different? Asks the planner itself.

A rehearsal is a planner of its own over the same state: the real fleet's seats with what they hold, and
of the queue everything that goes before the job. What comes after it cannot take its place. The real
planner is never touched, so the answer costs time in proportion to workers and jobs ahead, and no more.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from titan.fsm.state.model import State, Worker
from titan.ids import WorkerId
from titan.limits import REHEARSALS_MAX, REHEARSED_MAX, SERVICE_PORTS_FIRST, SERVICE_PORTS_LAST
from titan.sched.explain_types import Remedy
from titan.sched.planner import Planner
from titan.sched.ready.lane import LaneKey
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.why.outlook import Outlook

NEWCOMER = WorkerId("~")  # after every real id, as the newest worker: no tie is won by its name


class WhatIf:
    """Rehearsals of one job's turn. Made for one question, at one moment."""

    def __init__(
        self, state: State, planner: Planner, *, queued: tuple[ReadyJob, LaneKey], now_ms: int
    ) -> None:
        self._state = state
        self._planner = planner
        self._entry, self._key = queued
        self._now_ms = now_ms
        queue = planner.queue
        rivals = queue.jobs_in(queue.for_workers())
        ahead = Outlook(state, planner, now_ms=now_ms).ahead_of(self._entry, rivals)
        self.ahead_count = len(ahead) + planner.heads.ahead_of(self._entry, queue.for_workers())
        size = self.ahead_count + 4 * len(planner.fleet.loads) + len(state.attempts) + 1
        self.tries_left = 0 if queue.is_long else min(REHEARSALS_MAX, REHEARSED_MAX // size)
        self.ahead: list[
            tuple[ReadyJob, LaneKey]
        ] = []  # most urgent first, if anything can be tried
        if self.tries_left:
            self.ahead = [(entry, queue.lane_of(entry).key) for entry in sorted(ahead)]

    def assigns(self, change: Remedy) -> bool:
        """Whether the next plan assigns the job once the change has happened; False when there were
        as many rehearsals as the leader can afford."""
        if self.tries_left <= 0:
            return False
        self.tries_left -= 1
        twin = self._twin()
        _apply(twin, change, self._state)
        wait_ms = change.after_ms if change.kind == "rest" else 0
        now_ms = self._now_ms + wait_ms
        entry = self._entry
        if change.priority:
            entry = replace(entry, urgency=-change.priority)
        elif self._planner.queue.turns is not None:  # later jobs may have their turn first
            twin.plan(now_ms=now_ms, limit=len(self.ahead))
        _queue(twin, entry, self._key)
        found = twin.plan(now_ms=now_ms, limit=len(self.ahead) + 1)
        return any((one.run, one.job) == (entry.run, entry.job) for one in found)

    def _twin(self) -> Planner:
        real = self._planner
        twin = Planner.twin(self._state, durations=real.durations)
        twin.paths.share(real.paths)
        twin.fleet.sessions = dict(real.fleet.sessions)
        for load in real.fleet.loads.values():
            copy = twin.fleet.replace(self._state.workers[load.id], dict(load.held), like=load)
            for hold in load.proposed.values():
                twin.fleet.reserve(copy, hold)
            if load.rests_until_ms:
                twin.fleet.rest(load.id, until_ms=load.rests_until_ms)
        for entry, key in self.ahead:
            _queue(twin, entry, key)
        twin.reservations.copy_from(real.reservations)
        return twin


def _queue(twin: Planner, entry: ReadyJob, key: LaneKey) -> None:
    demand, prefers, port, _, traits, nodes, service, overlap = key
    twin.queue.add(
        entry,
        demand=demand,
        prefers=prefers,
        port=port,
        traits=traits,
        nodes=nodes,
        service=service,
        overlap=overlap,
    )


def _apply(twin: Planner, change: Remedy, state: State) -> None:
    """Make the twin's fleet as it would be."""
    fleet = twin.fleet
    if change.kind == "free":
        for attempt in change.attempts:
            fleet.release(change.worker, attempt)
    elif change.kind in ("open", "connect"):
        load = fleet.loads[change.worker]
        known = state.workers[change.worker]
        has_left = known.mode == "draining" and not known.online  # a new life of it is open
        mode = "open" if change.kind == "open" or has_left else known.mode
        record = msgspec.structs.replace(known, mode=mode, online=True)
        fleet.replace(record, dict(load.held))
        fleet.set_session(change.worker, is_up=True)
    elif change.kind in ("worker", "raise_max", "launch"):
        fleet.replace(_newcomer(change), {})
        fleet.set_session(NEWCOMER, is_up=True)


def _newcomer(change: Remedy) -> Worker:
    return Worker(
        id=NEWCOMER,
        incarnation=0,
        name="",
        capabilities=change.capabilities,
        slots=change.slots,
        resources=dict(change.resources),
        machine=NEWCOMER,
        ports=(SERVICE_PORTS_FIRST, SERVICE_PORTS_LAST),
    )
