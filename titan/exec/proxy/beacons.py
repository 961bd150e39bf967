"""Knows at once, and without a leader, that a replica has ended, so that its port may be a stranger's.

A route can outlive its replica. So the replica's warden holds a listening socket, its beacon, for as long
as the process runs, and never accepts on it. The proxy keeps one connection to each beacon, which the
kernel resets when the beacon closes. A beacon that a firewall hides tells nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import select
from collections.abc import Awaitable, Callable, Collection
from socket import SocketType
from typing import Final

from titan.config import is_loopback, join_address, split_address
from titan.limits import PROXY_CONNECT_TIMEOUT_S
from titan.wire.messages.discovery import ServiceEndpoint

_RETRY_S: Final = 1.0


class Beacons:
    """Follows the beacons of the routed endpoints. `connect` raises `OSError`."""

    def __init__(self, connect: Callable[[str], Awaitable[SocketType]]) -> None:
        self._ended: set[ServiceEndpoint] = set()
        self._connect = connect
        self._tasks: dict[ServiceEndpoint, asyncio.Task[None]] = {}
        self._polls: dict[ServiceEndpoint, select.poll] = {}

    def follow(self, endpoints: Collection[ServiceEndpoint]) -> None:
        """Forget all others."""
        for one in self._tasks.keys() - endpoints:
            self._tasks.pop(one).cancel()
            self._polls.pop(one, None)
            self._ended.discard(one)
        for one in endpoints:
            if one.beacon and one not in self._tasks:
                self._tasks[one] = asyncio.create_task(self._follow(one), name="beacon")

    def has_ended(self, endpoint: ServiceEndpoint) -> bool:
        """This includes a reset that the event loop has yet to see."""
        poll = self._polls.get(endpoint)
        return endpoint in self._ended if poll is None else bool(poll.poll(0))

    async def close(self) -> None:
        tasks = list(self._tasks.values())
        self.follow(())
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _follow(self, endpoint: ServiceEndpoint) -> None:
        """Connect again after a reset, because the network may have caused it."""
        host = split_address(endpoint.address)[0]
        is_reachable = is_loopback(host)
        while True:
            try:
                async with asyncio.timeout(PROXY_CONNECT_TIMEOUT_S):
                    link = await self._connect(join_address(host, endpoint.beacon))
            except OSError as error:
                is_closed = is_reachable and isinstance(error, ConnectionRefusedError)
                (self._ended.add if is_closed else self._ended.discard)(endpoint)
            else:
                is_reachable = True
                self._ended.discard(endpoint)
                self._polls[endpoint] = poll = select.poll()
                poll.register(link, select.POLLIN)
                with contextlib.closing(link):
                    await _until_readable(link)
                self._ended.add(endpoint)
                del self._polls[endpoint]
            await asyncio.sleep(_RETRY_S)


async def _until_readable(link: SocketType) -> None:
    loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(link.fileno(), is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(link.fileno())
