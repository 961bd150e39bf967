"""Looks for standstills, which the list of what needs attention then shows."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from titan.master.leader.services import LeaderService
from titan.master.process.slices import in_turns


@dataclass
class StandstillMonitor(LeaderService):
    """A new leader begins its count anew."""

    now_ms: Callable[[], int]
    period_s = 5.0

    async def tick(self) -> None:
        """Look at the queue."""
        if (planner := self.term.planner) is not None:
            standstills = self.term.attention.standstills
            await in_turns(standstills.look(self.term.state, planner, now_ms=self.now_ms()))
