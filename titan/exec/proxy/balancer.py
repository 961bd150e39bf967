"""Chooses a replica for each connection, and counts the open ones.

Only connecting is retried. Once a byte may have reached a replica, its failure is the client's.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import random
import select
import socket
import time
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterable, Sequence
from functools import partial
from socket import SocketType
from typing import Any, Final, NamedTuple

from titan.config import split_address
from titan.exec.proxy.beacons import Beacons
from titan.exec.proxy.control import ANYONE, ListenerId
from titan.exec.proxy.poller import Poller
from titan.exec.proxy.relay import Relay, configure, reset
from titan.ids import AttemptId
from titan.limits import PROXY_CONNECT_TIMEOUT_S, PROXY_WAIT_S
from titan.wire.messages.discovery import (
    ProxyCounts,
    RouteUse,
    ServiceEndpoint,
    ServiceKey,
    ServiceRoute,
)

log = logging.getLogger(__name__)

_RETRY_S: Final = 0.25
_AVOID_S: Final = 5.0  # an endpoint that has failed is the last choice for this long

_Begun = tuple[ServiceEndpoint, SocketType]
_RESOLVED_S: Final = 5.0  # a host name is looked up again after this long
_NONBLOCK: Final[int] = getattr(socket, "SOCK_NONBLOCK", 0)
_STREAM: Final = int(socket.SOCK_STREAM | _NONBLOCK)


class Balancer:
    """Least connections first, by the last routes that it was given."""

    def __init__(self, poller: Poller) -> None:
        self._poller = poller
        self._dialer = Dialer()
        self._beacons = Beacons(self._dialer.connect)
        self._routes: dict[ServiceKey, ServiceRoute] = {}
        self._open: dict[ServiceEndpoint, set[object]] = {}  # relays, and clients that connect
        self._waiting: set[asyncio.Task[None]] = set()
        self._relays: dict[Relay, ServiceEndpoint] = {}
        self._failed_s: dict[ServiceEndpoint, float] = {}
        self._updated = asyncio.Event()
        self._relayed = self._refused = self._failures = 0
        self._origins: dict[SocketType, ListenerId] = {}  # of clients that are relayed or wait
        self.clients: Counter[ListenerId] = Counter()
        self._accepted: Counter[ServiceKey] = Counter()
        self.on_sleeper_called: Callable[[], None] = lambda: None
        self.insiders = 0  # those that have not come through a published port

    def update(self, routes: Iterable[ServiceRoute], *, lost: Collection[AttemptId] = ()) -> None:
        """Use these routes for new connections, and reset those to `lost` replicas."""
        self._routes = {route.key: route for route in routes}
        self._accepted = Counter({key: self._accepted[key] for key in self._routes})
        routed = set(self._routed())
        self._failed_s = {one: at_s for one, at_s in self._failed_s.items() if one in routed}
        self._dialer.keep_only({one.address for one in routed})
        self._beacons.follow(routed)
        for relay, endpoint in list(self._relays.items()) if lost else ():
            if endpoint.attempt in lost:
                relay.cancel()
        self._updated.set()
        self._updated = asyncio.Event()

    def connections(self) -> tuple[tuple[ServiceEndpoint, int], ...]:
        """Return the open connections of each endpoint that is routed to or has some."""
        counts = {endpoint: len(users) for endpoint, users in self._open.items()}
        return tuple((dict.fromkeys(self._routed(), 0) | counts).items())

    def uses(self) -> tuple[RouteUse, ...]:
        """Return the clients of each service that may sleep."""
        clients: Counter[ServiceKey] = Counter()
        for origin, count in self.clients.items():
            clients[origin.key] += count
        return tuple(
            RouteUse(key=key, clients=clients[key], accepted=self._accepted[key], sleep=route.sleep)
            for key, route in self._routes.items()
            if route.wake_ms
        )

    def counts(self) -> ProxyCounts:
        return ProxyCounts(
            open=len(self._relays),
            waiting=len(self._waiting),
            relayed=self._relayed,
            refused=self._refused,
            connect_failures=self._failures,
        )

    def serve(self, client: SocketType, origin: ListenerId) -> None:
        """Relay a connection to the service, or reset it if no replica accepts in time."""
        key, self._origins[client] = origin.key, origin
        self.clients[origin] += 1
        self.insiders += origin.scope != ANYONE
        route, begun = self._routes.get(key), None
        if route is not None and route.wake_ms:
            self._accepted[key] += 1
            if route.sleep and self.clients[origin] == 1:
                self.on_sleeper_called()
        if route is not None and (endpoints := self._by_preference(route.endpoints)):
            endpoint = endpoints[0]
            if (server := self._dialer.begin(endpoint.address)) is not None:
                if is_connected(server) and not self._beacons.has_ended(endpoint):
                    self._relay(client, server, endpoint)
                    return
                begun = (endpoint, server)
                self._open.setdefault(endpoint, set()).add(client)
        task = asyncio.create_task(self._wait(client, key, begun), name=f"client of {key.name}")
        self._waiting.add(task)
        task.add_done_callback(self._has_waited)

    def refuse(self, client: SocketType) -> None:
        """Reset a connection that is not relayed."""
        self._refused += 1
        reset(client)

    async def close(self) -> None:
        """Reset all connections."""
        await asyncio.sleep(0)  # a task that has not begun would not close its sockets
        for task in self._waiting:
            task.cancel()
        await asyncio.gather(*self._waiting, return_exceptions=True)
        for relay in list(self._relays):
            relay.cancel()
        await self._beacons.close()

    async def _wait(self, client: SocketType, key: ServiceKey, begun: _Begun | None) -> None:
        began_s, is_relayed = time.monotonic(), False
        try:
            is_relayed = begun is not None and await self._try(client, *begun)
            while not is_relayed and (route := self._routes.get(key)) and not route.is_stopped:
                updated = self._updated
                for endpoint in self._by_preference(route.endpoints):
                    if is_relayed := await self._try(client, endpoint):
                        return
                    if updated.is_set():
                        break
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(updated.wait(), _RETRY_S)
                deadline_s = began_s + (route.wake_ms / 1000 or PROXY_WAIT_S)
                # The request of a client that has given up must not overtake its later ones.
                if time.monotonic() > deadline_s or _has_hung_up(client):
                    return
        finally:
            if not is_relayed:
                self._forget(client)
                self.refuse(client)

    def _has_waited(self, task: asyncio.Task[None]) -> None:
        self._waiting.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("the service proxy dropped a connection", exc_info=error)

    def _routed(self) -> list[ServiceEndpoint]:
        return [endpoint for route in self._routes.values() for endpoint in route.endpoints]

    def _by_preference(self, endpoints: Sequence[ServiceEndpoint]) -> Sequence[ServiceEndpoint]:
        endpoints = [endpoint for endpoint in endpoints if not self._beacons.has_ended(endpoint)]
        if len(endpoints) == 1:
            return endpoints
        since_s = time.monotonic() - _AVOID_S

        def cost(endpoint: ServiceEndpoint) -> tuple[bool, int, float]:
            has_failed = self._failed_s.get(endpoint, since_s) > since_s
            return has_failed, len(self._open.get(endpoint, ())), random.random()

        return sorted(endpoints, key=cost)

    async def _try(
        self, client: SocketType, endpoint: ServiceEndpoint, begun: SocketType | None = None
    ) -> bool:
        """Returns whether the endpoint has accepted, and so the client is relayed."""
        self._open.setdefault(endpoint, set()).add(client)
        try:
            async with asyncio.timeout(PROXY_CONNECT_TIMEOUT_S):
                server = await self._dialer.connect(endpoint.address, begun=begun)
        except OSError:
            self._failed_s[endpoint] = time.monotonic()
            self._failures += 1
            return False
        finally:
            self._leave(endpoint, client)
        # By now, another program may have its port.
        if endpoint not in self._routed() or self._beacons.has_ended(endpoint):
            server.close()
            return False
        self._relay(client, server, endpoint)
        return True

    def _relay(self, client: SocketType, server: SocketType, endpoint: ServiceEndpoint) -> None:
        relay = Relay(client, server, poller=self._poller, on_closed=partial(self._closed, client))
        self._relays[relay] = endpoint
        self._open.setdefault(endpoint, set()).add(relay)
        self._relayed += 1
        relay.start()

    def _forget(self, client: SocketType) -> None:
        origin = self._origins.pop(client)
        self.insiders -= origin.scope != ANYONE
        self.clients[origin] -= 1
        if not self.clients[origin]:
            del self.clients[origin]

    def _closed(self, client: SocketType, relay: Relay) -> None:
        self._forget(client)
        self._leave(self._relays.pop(relay), relay)

    def _leave(self, endpoint: ServiceEndpoint, user: object) -> None:
        users = self._open[endpoint]
        users.remove(user)
        if not users:
            del self._open[endpoint]


def _has_hung_up(client: SocketType) -> bool:
    poller = select.poll()
    # macOS reports POLLHUP as soon as the peer has finished sending.
    poller.register(client, getattr(select, "POLLRDHUP", select.POLLHUP))
    return bool(poller.poll(0))


# --- Connecting to replicas -----------------------------------------------------------------------


class _Target(NamedTuple):
    family: int
    address: Any
    until_s: float


class Dialer:
    """See the module."""

    def __init__(self) -> None:
        self._targets: dict[str, _Target] = {}

    def keep_only(self, addresses: Container[str]) -> None:
        """Forget the other addresses."""
        self._targets = {name: one for name, one in self._targets.items() if name in addresses}

    def begin(self, address: str) -> SocketType | None:
        """Return a socket that has begun to connect; None if that needs a lookup, or fails at once."""
        target = self._targets.get(address)
        if target is None or target.until_s < time.monotonic():
            return None
        try:
            return _begin(target)
        except OSError:
            return None

    async def connect(self, address: str, *, begun: SocketType | None = None) -> SocketType:
        """Complete what was `begun`, or else try each IP address of the host. Raises `OSError`."""
        if begun is None:
            return await self._look_up_and_connect(address)
        try:
            return await _established(begun)
        except BaseException:
            self._targets.pop(address, None)
            raise

    async def _look_up_and_connect(self, address: str) -> SocketType:
        host, port = split_address(address)
        failure = OSError(f"{host} has no address")
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        for family, _, _, _, ip in found:
            until_s = math.inf if ip[0] == host else time.monotonic() + _RESOLVED_S
            target = _Target(int(family), ip, until_s)
            try:
                server = await _established(_begin(target))
            except OSError as error:
                failure = error
            else:
                self._targets[address] = target
                return server
        raise failure


def is_connected(server: SocketType) -> bool:
    """Within one machine, the handshake is usually complete when `connect` returns."""
    try:
        server.getpeername()
    except OSError:
        return False
    return True


def _begin(target: _Target) -> SocketType:
    server = SocketType(target.family, _STREAM)
    try:
        if not _NONBLOCK:
            server.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            server.connect(target.address)
        configure(server)
    except OSError:
        server.close()
        raise
    return server


async def _established(server: SocketType) -> SocketType:
    """Closes the socket if it fails. `sock_connect` would resolve even an IP address in a thread."""
    loop, is_settled = asyncio.get_running_loop(), asyncio.Event()
    try:
        loop.add_writer(server.fileno(), is_settled.set)
        try:
            await is_settled.wait()
        finally:
            loop.remove_writer(server.fileno())
        if code := server.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
    except BaseException:
        server.close()
        raise
    return server
