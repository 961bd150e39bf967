"""Numbers for a client's writes, so that a repeated write takes effect once.

A write keeps its number through all repeats. `floor` tells the cluster which answers it may forget;
it never passes a write that is still outstanding. At most `SESSION_RESULTS_MAX` numbers lie between
the floor and the newest, which is what the cluster remembers.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator

from titan.ids import new_client_id
from titan.limits import SESSION_RESULTS_MAX


class ClientSession:
    """One client's numbering. Must not be shared between processes."""

    def __init__(self) -> None:
        self.client = new_client_id()
        self._next = 1
        self._outstanding: dict[int, None] = {}  # ascending, since numbers are drawn in order
        self._waiting: deque[asyncio.Future[int]] = deque()

    @property
    def floor(self) -> int:
        """Every request below it has been answered, or given up for good."""
        return next(iter(self._outstanding), self._next)

    @contextlib.asynccontextmanager
    async def request(self) -> AsyncIterator[int]:
        """A number for one write, outstanding inside the block; waits while too many are."""
        number = self._draw() if self._has_room else await self._draw_in_turn()
        try:
            yield number
        finally:
            self._release(number)

    @property
    def _has_room(self) -> bool:
        return self._next - self.floor < SESSION_RESULTS_MAX

    def _draw(self) -> int:
        number, self._next = self._next, self._next + 1
        self._outstanding[number] = None
        return number

    async def _draw_in_turn(self) -> int:
        place: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._waiting.append(place)
        try:
            return await place
        except asyncio.CancelledError:
            if place.done() and not place.cancelled():  # It had just got its number.
                self._release(place.result())
            raise

    def _release(self, number: int) -> None:
        """Wake only those who get a number. Waking all would make a long wait cost its square."""
        del self._outstanding[number]
        while self._waiting and self._has_room:
            if not (place := self._waiting.popleft()).done():
                place.set_result(self._draw())
