"""Gives the leadership away when this master's clock is wrong, as the clocks of the others say.

Schedules go by the leader's time of day. Of three clocks or more the one in the middle is believed; with
fewer nobody knows who is wrong.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from titan.consensus.api import Raft
from titan.fsm.rules.durations import median_ms
from titan.master.leader.services import LeaderService
from titan.master.peers.connections import Peers

log = logging.getLogger(__name__)

PERIOD_S: Final = 10.0
WRONG_MS: Final = 30_000  # far above what answers take, and half of what a schedule can tell apart
TRANSFER_TIMEOUT_S: Final = 2.0


@dataclass
class ClockCheck(LeaderService):
    """Asks the other masters what time it is."""

    raft: Raft
    peers: Peers
    now_ms: Callable[[], int]

    async def tick(self) -> None:
        """Wait first, so that leadership cannot bounce between masters, then compare."""
        await asyncio.sleep(PERIOD_S)
        infos = await self.peers.infos()
        now_ms, voters = self.now_ms(), self.raft.status.voters
        ahead_ms = {
            info.address: info.now_ms - now_ms
            for info in infos
            if info.now_ms and info.address in voters
        }
        better = right_clock(ahead_ms)
        if not better:
            return
        log.warning(
            "this master's clock is %.0f s off: transferred leadership to %s",
            abs(ahead_ms[better]) / 1000, better,
        )  # fmt: skip
        await self.raft.transfer(better, timeout_s=TRANSFER_TIMEOUT_S)


def right_clock(ahead_ms: Mapping[str, int]) -> str:
    """Return the master with the median clock if this master's is far from it, or else "".

    `ahead_ms`: by how much the clocks of the others are ahead of this one.
    """
    if len(ahead_ms) < 2:
        return ""
    middle_ms = median_ms([0, *ahead_ms.values()])
    if abs(middle_ms) <= WRONG_MS:
        return ""
    return min(ahead_ms, key=lambda address: abs(ahead_ms[address] - middle_ms))
