"""Waiting by polling, for what sends no event."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable


class Poll:
    """The pauses and the deadline of one wait, which begins now. A `timeout_s` of None waits forever.

    The caller looks first, so it looks once even with a timeout of 0. A look is never interrupted.
    """

    def __init__(self, every_s: float, *, timeout_s: float | None) -> None:
        self._every_s = every_s
        self._clock = asyncio.get_running_loop().time
        self._deadline_s = math.inf if timeout_s is None else self._clock() + timeout_s

    async def again(self) -> bool:
        """Pause before the next look. Returns False at once if the time is over."""
        if self._clock() >= self._deadline_s:
            return False
        await asyncio.sleep(self._every_s)
        return True

    async def until(self, condition: Callable[[], object]) -> bool:
        """Wait for a condition. Returns whether it held in time."""
        while not condition():
            if not await self.again():
                return False
        return True
