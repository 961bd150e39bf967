"""Begins the scheduled snapshots of volumes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from titan.api.volumes import AdvanceSnapshots, SnapshotSchedule
from titan.fsm.volumes.views import state_of
from titan.limits import BACKUP_RETRY_MS_FIRST, DURATION_MS_MAX
from titan.master.leader.services import LeaderService
from titan.spec.backups import next_ms


@dataclass
class SnapshotScheduler(LeaderService):
    """Begins the scheduled snapshots. One that is due waits for its volume to be available."""

    now_ms: Callable[[], int]
    period_s = 0.5

    async def tick(self) -> None:
        """Advance the schedules that are new or due."""
        state = self.term.state
        for key, volume in list(state.volumes.items()):
            plan = volume.schedule
            if plan is None or plan.next_ms > self.now_ms():
                continue
            if not plan.next_ms or state_of(state, key) in ("available", "in_use"):
                await self.term.propose(self._advance(key, plan))

    def _advance(self, key: str, plan: SnapshotSchedule) -> AdvanceSnapshots:
        now_ms, error = self.now_ms(), ""
        try:
            due_ms = next_ms(
                after_ms=now_ms, every_ms=plan.every_ms, cron=plan.cron, timezone=plan.timezone
            )
        except ValueError as problem:
            due_ms = now_ms + BACKUP_RETRY_MS_FIRST
            error = f"the leader cannot compute the next time: {problem}"
        due_ms = due_ms or now_ms + DURATION_MS_MAX
        return AdvanceSnapshots(key=key, schedule=plan, next_ms=due_ms, error=error)
