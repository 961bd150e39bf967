"""Pulling queued attempts back from busy workers when others have nothing to do.

Asks for the newest attempts beyond a worker's slots, and for no more than idle workers can take. Whether
one has started is the worker's knowledge alone: it gives back what has not, and ignores the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

import msgspec

from titan.ids import AttemptId, RunId, WorkerId
from titan.limits import RETRACTION_TIMEOUT_MS, RETRACTIONS_MAX
from titan.sched.hold import Hold
from titan.sched.workers.fleet import Fleet
from titan.sched.workers.worker_load import WorkerLoad


class Retraction(msgspec.Struct, frozen=True):
    """Ask `worker` to give `attempt` back unless it has started."""

    attempt: AttemptId
    worker: WorkerId


class _Asked(msgspec.Struct, frozen=True, eq=False):
    worker: WorkerId
    taker: WorkerId
    hold: Hold
    at_ms: int


class Retractions:
    """What has been asked for and not been answered."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._asked: dict[AttemptId, _Asked] = {}  # oldest first

    def __len__(self) -> int:
        return len(self._asked)

    def forget(self, attempt: AttemptId) -> None:
        """The attempt was given back, has started or has ended."""
        self._asked.pop(attempt, None)

    def propose(self, *, now_ms: int) -> list[Retraction]:
        """What to ask for now. The caller has planned and found no more work for idle workers."""
        self._give_up(now_ms)
        if not self._fleet.crowded or not self._fleet.roomy:
            return []
        on_trial = self._promised()
        found: list[Retraction] = []
        for donor, attempt in self._queued():
            if len(self._asked) >= RETRACTIONS_MAX or not self._fleet.roomy:
                break
            hold = donor.held[attempt]
            taker = self._fleet.idle_for(hold.need)
            if taker is None:
                continue
            self._fleet.try_on(taker, hold)
            on_trial.append((taker, hold))
            self._asked[attempt] = _Asked(donor.id, taker.id, hold, now_ms)
            found.append(Retraction(attempt, donor.id))
        for taker, hold in on_trial:
            self._fleet.take_off(taker, hold)
        return found

    def take_back(self, is_held: Callable[[RunId], bool], *, now_ms: int) -> list[Retraction]:
        """What waits on workers though its run is to start nothing, whoever could take it."""
        self._give_up(now_ms)
        found = []
        for donor, attempt in self._queued(pinned=True):
            hold = donor.held[attempt]
            if is_held(hold.job[0]) and len(self._asked) < RETRACTIONS_MAX:
                self._asked[attempt] = _Asked(donor.id, WorkerId(""), hold, now_ms)
                found.append(Retraction(attempt, donor.id))
        return found

    def cut_back(
        self, queues: Iterable[tuple[WorkerLoad, int]], *, now_ms: int
    ) -> list[Retraction]:
        """What waits on these workers beyond so many attempts for each slot, whoever could take it."""
        self._give_up(now_ms)
        found: list[Retraction] = []
        for donor, depth in queues:
            for attempt in self._queued_on(donor, depth=depth):
                if len(self._asked) >= RETRACTIONS_MAX:
                    return found
                self._asked[attempt] = _Asked(donor.id, WorkerId(""), donor.held[attempt], now_ms)
                found.append(Retraction(attempt, donor.id))
        return found

    def _give_up(self, now_ms: int) -> None:
        """No answer means that the attempt runs: never ask for it again."""
        for attempt, asked in list(self._asked.items()):
            if now_ms - asked.at_ms < RETRACTION_TIMEOUT_MS:
                break
            del self._asked[attempt]
            load = self._fleet.loads.get(asked.worker)
            if load is not None and attempt in load.held:
                load.started[attempt] = None

    def _promised(self) -> list[tuple[WorkerLoad, Hold]]:
        """Room that answers still to come will use, taken for the length of this calculation."""
        taken = []
        for asked in self._asked.values():
            taker = self._fleet.loads.get(asked.taker)
            if taker is not None:
                self._fleet.try_on(taker, asked.hold)
                taken.append((taker, asked.hold))
        return taken

    def _queued(self, *, pinned: bool = False) -> Iterator[tuple[WorkerLoad, AttemptId]]:
        """Attempts that have probably not started, of the most crowded worker first, newest first."""
        donors = [self._fleet.loads[worker] for worker in self._fleet.crowded]
        donors.sort(key=lambda load: (load.slots - load.used, load.id))
        for load in donors:
            for attempt in self._queued_on(load, pinned=pinned):
                yield load, attempt

    def _queued_on(
        self, load: WorkerLoad, *, depth: int = 0, pinned: bool = False
    ) -> Iterator[AttemptId]:
        """Those of one worker, but for the `depth` oldest of each slot."""
        beyond = load.used - load.slots * (1 + depth)
        for attempt, hold in reversed(list(load.held.items())):
            if attempt in load.started or hold.is_lent or hold.is_recalled or not hold.need.slots:
                continue
            if hold.process:
                continue  # overlapping calls are never queued
            beyond -= hold.need.slots
            if beyond < 0:
                break
            if attempt not in self._asked and (pinned or not hold.is_pinned):
                yield attempt
