"""Which lane is next while accounts take turns: the one whose head has the best standing.

Standings change with every placement, so those in the heap are bounds that are checked when they come to
the top. Priorities always hold; among many lanes of one priority the order is nearly that of the ranks.
"""

from __future__ import annotations

import heapq

from titan.limits import TURNS_RERANKED_MAX
from titan.sched.ready.lane import Lane, Standing


class FairRace:
    """The lanes that are not parked."""

    def __init__(self) -> None:
        self._entered: dict[Lane, None] = {}  # whose standing has yet to be found
        self._standings: dict[Lane, Standing] = {}
        self._heap: list[tuple[Standing, int, Lane]] = []

    def enter(self, lane: Lane) -> None:
        """The lane competes, perhaps with another head."""
        self._entered[lane] = None

    def restart(self) -> None:
        """Ranks may have fallen: all standings are to be found anew."""
        self._entered.update(dict.fromkeys(self._standings))
        self._standings, self._heap = {}, []

    def best(self) -> Lane | None:
        """None when all wait."""
        if len(self._entered) == 1 and not self._heap:
            (lane,) = self._entered
            if lane.is_awake:
                return lane
        while self._entered:
            lane, _ = self._entered.popitem()
            if lane.is_awake:
                self._push(lane, lane.standing())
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
