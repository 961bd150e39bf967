"""Keeps one master's counts of the detached calls in memory equal to its state.

It starts with the first reader. Events then only mark calls, and the next reader recounts those.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import islice
from typing import Final

from titan import limits
from titan.fsm.activity.tasks import CallCounts
from titan.fsm.kernel.events import AnyEvent, RunForgotten
from titan.fsm.state.model import State
from titan.fsm.state.packed import packed, whole_runs
from titan.ids import RunId
from titan.master.process.gc_tuning import copy_of
from titan.master.process.slices import in_slices, next_turn
from titan.master.state.replica import Replica

_NO_RUN: Final = RunId("")


class CallTracker:
    """Follows the events of a replica."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._counts = CallCounts()
        self._changed: set[RunId] = set()
        self._state: State | None = None  # that has been searched; a snapshot replaces it
        self._segments: object = None
        self._is_listening = False
        self._counting = asyncio.Lock()

    async def current(self) -> CallCounts:
        """Return the counts, which are those of the state until the caller next waits."""
        if not self._is_listening:
            self._replica.listen(self._on_applied)
            self._is_listening = True
        async with self._counting:
            while True:
                if (state := self._replica.state) is not self._state:
                    await self._start_over(state)
                elif self._recount_some(state):
                    return self._counts
                else:
                    await next_turn()

    def _on_applied(self, _index: int, events: Sequence[AnyEvent]) -> None:
        runs = self._replica.state.runs
        for event in events:
            run = runs.get(name := getattr(event, "run", _NO_RUN))
            if type(event) is RunForgotten or packed(run):
                self._counts.remove(name)
                self._changed.discard(name)
            elif run is not None and run.is_detached:
                self._changed.add(run.id)

    async def _start_over(self, state: State) -> None:
        self._counts, self._changed, self._segments = CallCounts(), set(), state.segments
        async for runs in in_slices(copy_of(whole_runs(state)), size=limits.RUNS_PER_TURN):
            self._changed.update([run.id for run in runs if run.is_detached])
        self._state = state

    def _recount_some(self, state: State) -> bool:
        """Recount a slice of the changed calls, and return whether those were all."""
        if state.segments is not self._segments:  # A run returns from the archive without an event.
            self._segments = state.segments
            uncounted = state.over.keys() - self._counts.ended.keys()
            self._changed.update([name for name in uncounted if state.runs[name].is_detached])
        most = limits.RUNS_PER_TURN
        self._changed.update(islice(self._counts.outdated(now_ms=state.now_ms), most))
        count = min(most, len(self._changed))
        for _ in range(count):
            if (run := state.runs.get(self._changed.pop())) is not None and run.is_detached:
                self._counts.update(run, now_ms=state.now_ms)
        return count < most
