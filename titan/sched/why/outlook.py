"""Which ready jobs go before one, and about when it starts. Estimates for people: they take it that nothing
else arrives and that jobs last as long as those before them did."""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterable, Sequence
from typing import Final

from titan.fsm.state.model import Attempt, Demand, State
from titan.ids import RunId
from titan.sched.planner import Planner
from titan.sched.ready.accounts import Account
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.ready.turns import Turns

_PLAYED_MAX: Final = 1000  # jobs ahead that are given a place one by one; of more the mean counts
_UNITS: Final = ((86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes"), (1000, "seconds"))


class Outlook:
    """Made for one question, at one moment."""

    def __init__(self, state: State, planner: Planner, *, now_ms: int) -> None:
        self._state = state
        self._planner = planner
        self._now_ms = now_ms

    def typical_ms(self, run: RunId) -> float:
        """How long jobs of the run take; 0 when that is not known."""
        known = self._state.runs.get(run)
        if known is None:
            return 0
        return (self._planner.durations.typical_us(known.name, team=known.namespace) or 0) / 1000

    def ahead_of(self, entry: ReadyJob, rivals: Iterable[ReadyJob]) -> list[ReadyJob]:
        """Those that go first, in no order."""
        turns = self._planner.queue.turns
        if turns is None:
            return [other for other in rivals if other < entry]
        urgent: list[ReadyJob] = []
        by_run: dict[RunId, list[ReadyJob]] = {}
        for other in rivals:
            if other.urgency == entry.urgency:
                by_run.setdefault(other.run, []).append(other)
            elif other.urgency < entry.urgency:
                urgent.append(other)
        return urgent + self._in_turn(turns, entry, by_run)

    def _in_turn(
        self, turns: Turns, entry: ReadyJob, by_run: dict[RunId, list[ReadyJob]]
    ) -> list[ReadyJob]:
        """From the job's pipeline up to its team: each sibling gets jobs until it has the rank that the
        job's own account has when the job is next."""
        below: dict[Account, list[ReadyJob]] = {}
        for run, jobs in by_run.items():
            for account in turns.account_of(run).path:
                below.setdefault(account, []).extend(jobs)
        mine = turns.account_of(entry.run)
        found = [other for other in below.get(mine, ()) if other < entry]
        own_ms = self.typical_ms(entry.run) or turns.horizon_ms
        work_ms = len(found) * own_ms
        for account in reversed(mine.path):
            rank = account.rank + work_ms / account.share
            for other, jobs in below.items():
                if other.parent is account.parent and other is not account:
                    each_ms = self.typical_ms(jobs[0].run) or own_ms
                    fits = (rank - other.rank) * other.share / each_ms
                    count = (
                        math.floor(fits) + 1 if other.number < account.number else math.ceil(fits)
                    )
                    first = jobs[: max(0, count)]
                    found += first
                    work_ms += len(first) * each_ms
        return found

    def start_ms(
        self, entry: ReadyJob, ahead: Sequence[ReadyJob], *, running: Iterable[Attempt]
    ) -> int:
        """In how long it starts, if those ahead and then itself take the places of what is running.

        0 without grounds: durations are unknown or disproved, or one job cannot take another's place.
        """
        estimates, queue = self._planner.estimates, self._planner.queue
        need = queue.lane_of(entry).need
        if need.nodes > 1 or any(queue.lane_of(one).need.total != need.demand for one in ahead):
            return 0
        places = [
            left.ms
            for one in running
            if (left := estimates.left((one.run, one.job), one.id, now_ms=self._now_ms)).is_known
            and _covers(self._state.runs[one.run].jobs[one.job].demand, need.demand)
        ]
        sample = ahead[:: 1 + len(ahead) // _PLAYED_MAX]
        durations = [estimates.expected_ms((one.run, one.job)) for one in sample]
        if None in durations:
            return 0
        each_ms = sum(filter(None, durations)) / max(1, len(durations))
        return first_free_ms(places, ahead=len(ahead), each_ms=each_ms)


def _covers(leaving: Demand, wanted: Demand) -> bool:
    return all(leaving.of(name) >= amount for name, amount in wanted.resources)


def first_free_ms(free_ms: Sequence[float], *, ahead: int, each_ms: float) -> int:
    """When one of the places, which come free at these times, is left over by so many ahead; 0 when that
    cannot be told."""
    places = list(free_ms)
    if not places or (ahead and not each_ms):
        return 0
    if ahead > _PLAYED_MAX:
        return round((sum(places) + ahead * each_ms) / len(places))
    heapq.heapify(places)
    for _ in range(ahead):
        heapq.heapreplace(places, places[0] + each_ms)
    return round(places[0])


def turn_words(ahead: int, start_ms: int, *, noun: str = "job") -> str:
    """`your turn is after 3 jobs, in about 4 minutes`."""
    turn = f"queued behind {ahead} {noun}{'s' * (ahead > 1)}" if ahead else "next in the queue"
    return f"{turn}, {in_about(start_ms)}" if start_ms else turn


def in_about(start_ms: int) -> str:
    """`in about 4 minutes`."""
    for unit_ms, unit in _UNITS:
        if start_ms >= 1.5 * unit_ms:
            return f"in about {round(start_ms / unit_ms)} {unit}"
    return "in about a second"
