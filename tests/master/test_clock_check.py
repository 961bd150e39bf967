"""Schedules go by the leader's clock, so a master whose clock is wrong does not lead for long."""

from __future__ import annotations

from typing import Any

import pytest

from titan.master.duties.clock_check import ClockCheck, right_clock
from titan.wire.messages import MasterInfo

HOUR_MS = 3_600_000


@pytest.mark.parametrize(
    ("ahead_ms", "leads"),
    [
        ({"b": 3, "c": -40}, ""),
        ({"b": -HOUR_MS, "c": -HOUR_MS + 9}, "c"),  # this one is an hour ahead
        ({"b": HOUR_MS, "c": 5}, ""),  # b is
        ({"b": HOUR_MS}, ""),  # nobody knows
        ({"b": HOUR_MS, "c": -HOUR_MS}, ""),
    ],
)
def test_the_clock_in_the_middle_is_believed(ahead_ms: dict[str, int], leads: str) -> None:
    assert right_clock(ahead_ms) == leads


async def test_a_leader_whose_clock_is_wrong_hands_over() -> None:
    class Others:
        async def infos(self) -> list[MasterInfo]:
            return [MasterInfo(id=each, address=each, now_ms=HOUR_MS) for each in "bc"]

    class Raft:
        transferred = ""

        @property
        def status(self) -> Any:
            return type("Status", (), {"voters": ("a", "b", "c")})

        async def transfer(self, address: str, *, timeout_s: float) -> str:
            self.transferred = address
            return address

    raft = Raft()
    await ClockCheck(None, raft, Others(), now_ms=lambda: 2 * HOUR_MS).tick()
    assert raft.transferred == "b"
