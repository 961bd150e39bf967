"""Connections that are being opened to several masters, so that their round trips overlap.

The caller still takes the addresses in its own order. If the first is slow to answer, the others are
dialled meanwhile: one of them may be the leader, or the only one that is up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from titan.errors import TimedOut
from titan.wire.connection import Connection

HEAD_START_S: Final = 0.05  # a master nearby answers sooner, and saves the others a handshake
PATIENCE_S: Final = 2.0  # with one master once another has answered; longer on a slow link


class Dials:
    """One search for a master. It begins at once, and must be closed."""

    def __init__(
        self, addresses: Sequence[str], dial: Callable[[str], Coroutine[Any, Any, Connection]]
    ) -> None:
        self._dial = dial
        self._loop = asyncio.get_running_loop()
        self._open: dict[str, tuple[asyncio.Task[Connection], float]] = {}  # and when it began
        self._tasks: list[asyncio.Task[Connection]] = []
        self._fastest_s: asyncio.Future[float] = self._loop.create_future()
        self._untried = list(addresses)
        self._begin(*addresses[:1])
        self._timer = self._loop.call_later(HEAD_START_S, lambda: self._begin(*self._untried))

    @property
    def took_s(self) -> float:
        """How long the first master that answered took; 0 before that."""
        return self._fastest_s.result() if self._fastest_s.done() else 0.0

    async def take(self, address: str) -> Connection:
        """The connection to that master, which is then the caller's. Raises as `dial`."""
        self._begin(address)
        task, began_s = self._open[address]
        either: list[asyncio.Future[Any]] = [task, self._fastest_s]
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        patience_s = max(PATIENCE_S, 2 * self.took_s)
        if not task.done():
            await asyncio.wait([task], timeout=began_s + patience_s - self._loop.time())
        del self._open[address]
        if task.done():
            self._tasks.remove(task)
            return task.result()
        task.cancel()
        raise TimedOut(f"{address} did not respond within {patience_s:.1f} s")

    async def aclose(self) -> None:
        """End all that were not taken."""
        self._timer.cancel()
        for task in self._tasks:
            if not task.cancel() and not task.cancelled() and task.exception() is None:
                task.result().hang_up()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _begin(self, *addresses: str) -> None:
        self._untried = [one for one in self._untried if one not in addresses]
        for address in addresses:
            if address not in self._open:
                task = self._loop.create_task(self._timed(address), name=f"dial {address}")
                self._open[address] = task, self._loop.time()
                self._tasks.append(task)

    async def _timed(self, address: str) -> Connection:
        began_s = self._loop.time()
        connection = await self._dial(address)
        if not self._fastest_s.done():
            self._fastest_s.set_result(self._loop.time() - began_s)
        return connection
