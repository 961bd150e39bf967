"""Room for urgent work: which running attempts give way to a job that finds none.

Only those whose jobs say `preemptible`, and only to jobs with a higher priority. Decides for one job of
each lane at a time: the next plan places it before anybody else has to go. The room is reserved for that
job, so that the attempts that gave way do not take it back. A full quota is freed first, then workers.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import chain, islice

from titan.fsm.rules.ranks import peers_of, total_demand
from titan.fsm.sharing import quotas
from titan.fsm.state.model import State
from titan.fsm.state.sharing import Team
from titan.ids import AttemptId
from titan.limits import PREEMPTION_LANES_MAX, PREEMPTION_RETRY_MS, PREEMPTION_VICTIMS_MAX
from titan.sched.demand import Need
from titan.sched.placing.throttle import team_of
from titan.sched.ready.lane import Lane, LaneKey
from titan.sched.ready.queue import ReadyQueue
from titan.sched.reserving.quota_reservations import QuotaReservations
from titan.sched.reserving.reservations import Reservations
from titan.sched.workers import filters
from titan.sched.workers.fleet import Fleet
from titan.sched.workers.worker_load import WorkerLoad
from titan.spec.sharing import counted

_Victim = tuple[int, AttemptId]  # with its urgency


class Preemptions:
    """The attempts that may be displaced, and those that were asked to go."""

    def __init__(
        self,
        state: State,
        fleet: Fleet,
        queue: ReadyQueue,
        reservations: Reservations,
        quota_reservations: QuotaReservations,
    ) -> None:
        self._state = state
        self._fleet = fleet
        self._queue = queue
        self._reservations = reservations
        self._quota_reservations = quota_reservations
        self.running: dict[AttemptId, None] = {}  # that say so
        self.asked: dict[AttemptId, tuple[LaneKey, int]] = {}  # → for which lane, and when

    def began(self, attempt: AttemptId) -> None:
        """An attempt of a job that says so is live."""
        self.running[attempt] = None

    def ended(self, attempt: AttemptId) -> None:
        """It is over."""
        self.running.pop(attempt, None)
        self.asked.pop(attempt, None)

    def is_asked(self, attempt: AttemptId) -> bool:
        """Whether it was told to give way."""
        return attempt in self.asked

    def propose(self, *, now_ms: int) -> list[AttemptId]:
        """What is to give way now. The caller has planned and found no more room."""
        if not self.running:
            return []
        for attempt, (_, at_ms) in list(self.asked.items()):
            if (
                now_ms - at_ms >= PREEMPTION_RETRY_MS
            ):  # the order may be lost; it takes its time at most
                del self.asked[attempt]
        served = {key for key, _ in self.asked.values()}
        found: list[AttemptId] = []
        for lane in (*self._throttled(), *self.waiting()):
            if lane.key in served:
                continue
            chosen = self._quota_for(lane) if lane.limit else self._workers_for(lane)
            for attempt in self._with_peers(chosen):
                self.asked[attempt] = (lane.key, now_ms)
                served.add(lane.key)
                found.append(attempt)
        return found

    def _with_peers(self, chosen: list[AttemptId]) -> Iterator[AttemptId]:
        """Every rank of a multi-node job is asked: rank 0 must get to save the checkpoint."""
        for number in chosen:
            yield number
            yield from (peer.id for peer in peers_of(self._state, self._state.attempts[number]))

    def waiting(self) -> list[Lane]:
        """Lanes without room, the most urgent first; none while nothing could give way."""
        if not self.running:
            return []
        lanes = [
            lane
            for lane in self._queue.lanes.values()
            if lane.size and lane.parked_in is not None and not lane.prefers
        ]
        lanes.sort(key=self._queue.head)
        return lanes[:PREEMPTION_LANES_MAX]

    def _throttled(self) -> list[Lane]:
        """Lanes whose head waits for its team's quota."""
        lanes = [
            lane
            for limit, of_limit in self._queue.throttled.items()
            for lane in of_limit.values()
            if isinstance(limit, str) and lane.passed is None and lane not in self._queue.eased
        ]
        return sorted(lanes, key=self._queue.head)[:PREEMPTION_LANES_MAX]

    def _workers_for(self, lane: Lane) -> list[AttemptId]:
        """The least urgent attempts whose end makes room on enough workers; none if that is too little."""
        rooms = self._rooms(lane)
        jobs = {load.held[attempt].job: attempt for load, chosen in rooms for _, attempt in chosen}
        if jobs:
            self._reservations.keep(lane, [load for load, _ in rooms])
        return list(jobs.values())

    def _rooms(self, lane: Lane) -> list[tuple[WorkerLoad, list[_Victim]]]:
        """The cheapest worker for each node of the lane's head, with what must end there."""
        need, head = lane.need, self._queue.head(lane)
        victims = self._victims(head.urgency)
        may_be_free = need.nodes > 1 or lane.limit
        found: list[tuple[WorkerLoad, list[_Victim]]] = []
        for load in self._reservations.usable(lane) if may_be_free else victims:
            if (
                filters.closed(load)
                or filters.is_unfit(load, need)
                or filters.too_small(load, need)
            ):
                continue
            if self._reservations.is_for_another(load, lane, head):
                continue
            if may_be_free and _has_room(load, need):
                found.append((load, []))
            elif chosen := self._enough(load, need, victims.get(load, [])):
                found.append((load, chosen))
        found.sort(key=lambda room: _cost(room[1]))
        return found[: need.nodes] if len(found) >= need.nodes else []

    def _quota_for(self, lane: Lane) -> list[AttemptId]:
        """The team's least urgent attempts whose end frees enough quota, if workers can be had too."""
        name, head = team_of(lane), self._queue.head(lane)
        team = quotas.team_for(self._state, name, is_service=lane.is_of_services)
        if team is None or self._quota_reservations.is_for_another(name, lane, head):
            return []
        left, chosen = Team(quota=team.quota, used=dict(team.used)), {}
        victims = chain.from_iterable(self._victims(head.urgency).values())
        for _, number in sorted(victims, reverse=True):
            if not (scarce := quotas.lacking(left, lane.need.total)):
                break
            attempt = self._state.attempts[number]
            run = self._state.runs[attempt.run]
            demand = total_demand(run.jobs[attempt.job])
            is_new = run.namespace == name and (run.id, attempt.job) not in chosen
            if is_new and scarce in counted(demand.resources):
                chosen[run.id, attempt.job] = number
                quotas.add(left.used, demand, sign=-1)
        if not chosen or quotas.lacking(left, lane.need.total) or not self._rooms(lane):
            return []
        return list(chosen.values())

    def _victims(self, urgency: int) -> dict[WorkerLoad, list[_Victim]]:
        """Less urgent attempts by worker: the least urgent, then the newest first."""
        found: dict[WorkerLoad, list[_Victim]] = {}
        for attempt in islice(reversed(self.running), PREEMPTION_VICTIMS_MAX):
            live = self._state.attempts.get(attempt)
            if live is None or live.lent is not None or attempt in self.asked:
                continue
            own = -self._state.runs[live.run].jobs[live.job].priority
            load = self._fleet.loads.get(live.worker)
            if own > urgency and load is not None and attempt in load.held:
                found.setdefault(load, []).append((own, attempt))
        for attempts in found.values():
            attempts.sort(reverse=True)
        return found

    def _enough(self, load: WorkerLoad, need: Need, attempts: list[_Victim]) -> list[_Victim]:
        taken = 0
        try:
            for _, attempt in attempts:
                self._fleet.take_off(load, load.held[attempt])
                taken += 1
                if _has_room(load, need):
                    return attempts[:taken]
        finally:
            for _, attempt in attempts[:taken]:
                self._fleet.try_on(load, load.held[attempt])
        return []


def _has_room(load: WorkerLoad, need: Need) -> bool:
    return not filters.lacks_room(load, need) and not filters.lacks_slots(load, need)


def _cost(chosen: list[_Victim]) -> tuple[float, int, list[AttemptId]]:
    """By the highest priority among the victims, then by their number."""
    return -chosen[-1][0] if chosen else -math.inf, len(chosen), [number for _, number in chosen]
