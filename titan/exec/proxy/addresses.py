"""A worker's stable addresses: one listener for each service that its jobs use, kept up to date.

An address stays open after its jobs have ended, until the service stops: they may have passed it on.
Published ports are listeners too. They stay open until a leader withdraws them.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import logging
import socket
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from titan.config import LOOPBACK, is_loopback, join_address, split_address
from titan.exec.attempt_errors import NotPrepared
from titan.exec.config import WorkerConfig
from titan.exec.isolation.container import Engine
from titan.exec.leader.session import LeaderSession
from titan.exec.proxy import control
from titan.exec.proxy.client import ProxyClient
from titan.exec.proxy.control import Config, Listener, ListenerId, Status
from titan.ids import AttemptId
from titan.limits import PROXY_LISTENERS_MAX, PROXY_START_TIMEOUT_S
from titan.spec import address_env
from titan.spec.service import PublishedPort
from titan.wire.messages import RunAttempt
from titan.wire.messages.discovery import (
    ProxyCounts,
    ServiceKey,
    ServiceRoute,
    ServiceRoutes,
    WatchServices,
)

log = logging.getLogger(__name__)

_RESTART_DELAY_S: Final = 0.2


class StableAddresses:
    """See the module. `run` it as a task; the proxy starts with the first address."""

    def __init__(
        self,
        config: WorkerConfig,
        *,
        path: Path,
        leader: LeaderSession,
        engine: Engine | None,
        inherited: ProxyClient | None,
        orders: Callable[[], Iterable[RunAttempt]],
    ) -> None:
        self._config = config
        self._path = path
        self._leader = leader
        self._engine = engine
        self._orders = orders  # of the attempts that have not ended
        self._proxy = inherited
        before = Config() if inherited is None else inherited.inherited
        self._listeners = {listener.id: listener for listener in before.listeners}  # oldest first
        self._routes = {route.key: route for route in before.routes}
        self._table = ServiceRoutes(epoch=0, peers=before.peers)
        self._linger_ms = config.restart_ms if config.keep_jobs else 0
        self._status = Status()
        self._outdated: set[AttemptId] = set()  # their orders may have routes that were dropped
        self._changed = asyncio.Event()
        self._told: WatchServices | None = None
        self.has_had_any = bool(self._listeners)
        self._host = ""

    # --- attempts -----------------------------------------------------------------------------

    async def open(self, order: RunAttempt) -> RunAttempt:
        """The order with stable addresses in its variables. Raises `NotPrepared`."""
        for variable, name in self._needs(order).items():
            if name not in self._listeners and (listener := await self._listener(name)):
                self._make_room()
                self._listeners.setdefault(name, listener)
                self._routes.setdefault(name.key, self._route_in(order, variable))
            if name in self._listeners:
                self._listeners[name] = self._listeners.pop(name)
                self._revive(order.services[variable])
                await self._until_bound(name)
        for variable, route in order.services.items():
            scope = route.wake_ms and scope_of(order, variable, engine=self._engine)
            if scope and ListenerId(route.key, scope) not in self._listeners:
                raise NotPrepared(
                    f"service '{route.key.name}' may sleep, and its direct address cannot wake it",
                    hint="give it `min: 1`, or run this job on a worker with stable addresses",
                )
        order = self.applied(order)
        if missing := address_env.services_in(order.spec):
            raise NotPrepared(f"env: service '{missing[0]}' has no direct address before it starts")
        return order

    def applied(self, order: RunAttempt) -> RunAttempt:
        """The order with the stable addresses that are open; others stay direct."""
        found = {variable: self._listeners.get(one) for variable, one in self._needs(order).items()}
        env = {name: join_address(one.host, one.port) for name, one in found.items() if one}
        env = order.env | env
        return replace(order, env=env, spec=address_env.filled(order.spec, env), services={})

    def _route_in(self, order: RunAttempt, variable: str) -> ServiceRoute:
        route = order.services[variable]
        return replace(route, endpoints=()) if order.attempt in self._outdated else route

    def _needs(self, order: RunAttempt) -> dict[str, ListenerId]:
        return {
            variable: ListenerId(route.key, scope)
            for variable, route in order.services.items()
            if not self._config.direct_addresses
            and (scope := scope_of(order, variable, engine=self._engine))
        }

    async def _listener(self, name: ListenerId) -> Listener | None:
        if name.scope == control.MACHINE:
            return Listener(id=name, host=LOOPBACK)
        if name.scope == control.CONTAINERS:
            assert self._engine is not None
            bridge = await self._engine.bridge()
            return bridge and Listener(id=name, host=bridge.gateway, subnet=bridge.subnet)
        if not self._host:
            link, found = self._leader.connection, self._leader.found_host
            candidates = (self._config.advertise, "" if link is None else link.local_host, found)
            self._host = await asyncio.to_thread(reachable_host, *candidates)
        return Listener(id=name, host=self._host)

    def _revive(self, route: ServiceRoute) -> None:
        """The order may be newer than the routes, which must not refuse its first connection."""
        if self._routes[route.key].is_stopped and not route.is_stopped:
            self._routes[route.key] = replace(route, endpoints=())
            self._sync()

    async def _until_bound(self, name: ListenerId) -> None:
        if self._listeners[name].port:
            return
        self._sync()
        why = "the service proxy did not start"
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PROXY_START_TIMEOUT_S):
                while name in self._listeners and name not in dict(self._status.errors):
                    if self._listeners[name].port:
                        return
                    await self._changed.wait()
        why = dict(self._status.errors).get(name, why)
        self._drop([name])
        raise NotPrepared(
            f"no stable address for service '{name.key.name}': {why}",
            hint="`titan worker --direct-addresses` needs no proxy",
        )

    def _unused(self) -> list[ListenerId]:
        used = {name for order in self._orders() for name in self._needs(order).values()}
        return [
            name for name in self._listeners if name not in used and name.scope != control.ANYONE
        ]

    def _make_room(self) -> None:
        if len(self._listeners) < PROXY_LISTENERS_MAX:
            return
        if not (unused := self._unused()):
            raise NotPrepared(f"the jobs of this worker use {PROXY_LISTENERS_MAX} services already")
        self._drop(unused[:1])

    def _drop(self, names: Iterable[ListenerId]) -> None:
        for name in names:
            self._listeners.pop(name, None)
        self._routes = {key: self._routes[key] for key in self._keys()}
        self._sync()

    def _keys(self) -> tuple[ServiceKey, ...]:
        return tuple(dict.fromkeys(name.key for name in self._listeners))

    # --- the leader ---------------------------------------------------------------------------

    def on_registered(self) -> None:
        """A new session knows nothing of this worker's services."""
        self._told = None if self.has_had_any else WatchServices()
        self._watch()

    def on_routes(self, table: ServiceRoutes) -> None:
        """Follow the leader, and close the unused addresses of stopped services."""
        if table.index not in (0, self._table.index):
            # Only this table is known to lack the withheld ports. The next one brings what it omits.
            self._outdated = {order.attempt for order in self._orders()}
            self._routes = {key: replace(one, endpoints=()) for key, one in self._routes.items()}
        self._table = table
        self._publish()
        self._routes |= {route.key: route for route in table.routes if route.key in self._routes}
        self._drop([name for name in self._unused() if self._routes[name.key].is_stopped])

    def _wanted_ports(self) -> list[Listener]:
        first, last = self._config.publish_ports
        return [
            Listener(
                id=ListenerId(key, control.ANYONE, join_address(host, port)), host=host, port=port
            )
            for port, key in self._table.published.items()
            if first <= port <= last
            for host in self._config.publish_hosts
        ]

    def _published(self) -> list[Listener]:
        return [one for name, one in self._listeners.items() if name.scope == control.ANYONE]

    def _publish(self) -> None:
        for one in self._published():
            del self._listeners[one.id]
        for one in self._wanted_ports():
            self._listeners[one.id] = one
            self._routes.setdefault(one.id.key, ServiceRoute(key=one.id.key))

    def _port_reports(self) -> tuple[PublishedPort, ...]:
        listeners, errors = self._published(), dict(self._status.errors)
        opened = {one.id for one in self._status.listeners}
        return tuple(
            PublishedPort(
                host=one.host,
                port=one.port,
                is_open=one.id in opened,
                problem=errors.get(one.id, ""),
            )
            for one in listeners
            if one.id in opened or one.id in errors
        )

    def _watch(self) -> None:
        status = self._status
        index = self._table.index if self._proxy is None else status.index
        watch = WatchServices(
            keys=tuple(self._routes),
            connections=status.connections,
            index=index,
            published=self._port_reports(),
            uses=status.uses,
        )
        if watch != self._told and self._leader.send(watch):
            self._told = watch

    # --- the proxy ----------------------------------------------------------------------------

    def counts(self) -> ProxyCounts | None:
        """For the leader's metrics; None without a proxy."""
        return None if self._proxy is None else self._status.counts

    async def run(self) -> None:
        """Keep a proxy running while there are addresses. A new one listens on the same ports."""
        while True:
            while self._proxy is None and not self._listeners:
                await self._changed.wait()
            try:
                self._proxy = self._proxy or await ProxyClient.start(self._path)
                self._sync()
                async for status in self._proxy.statuses():
                    self._on_status(status)
            except OSError as error:
                log.error("restarting the service proxy: %r", error)
            proxy, self._proxy = self._proxy, None
            if proxy is not None:
                await proxy.close()
            self._on_status(Status())
            await asyncio.sleep(_RESTART_DELAY_S)

    async def close(self, *, is_handed_over: bool) -> None:
        """Stop the proxy, or leave it to the next worker process. `run` must have ended."""
        is_needed = bool(self._published()) or any(order.services for order in self._orders())
        is_kept = is_handed_over and is_needed
        self._linger_ms = self._config.restart_ms if is_kept else 0
        if self._proxy is not None:
            self._sync()
            await self._proxy.close(is_kept=is_kept)

    def _sync(self) -> None:
        self.has_had_any |= bool(self._listeners)
        if self._proxy is not None:
            config = Config(
                listeners=tuple(self._listeners.values()),
                routes=tuple(self._routes.values()),
                lost=self._table.lost,
                peers=self._table.peers,
                linger_ms=self._linger_ms,
                index=self._table.index,
            )
            self._proxy.configure(config)
        self._notify()

    def _on_status(self, status: Status) -> None:
        for name, why in set(status.errors) - set(self._status.errors):
            if name.scope != control.ANYONE:  # another worker of this machine may have that port
                log.error("no stable address for service '%s': %s", name.key.name, why)
        self._status = status
        self._listeners |= {one.id: one for one in status.listeners if one.id in self._listeners}
        self._notify()

    def _notify(self) -> None:
        self._watch()
        self._changed.set()
        self._changed = asyncio.Event()


def scope_of(order: RunAttempt, variable: str, *, engine: Engine | None) -> str:
    """Where a stable address listens, so that it is reachable wherever the service's own address would
    be.

    A job may pass the address on to jobs on other machines, and a container has its own loopback.

    Who needs to reach the address in this variable; "" if the job has no network.
    """
    spec, direct = order.spec, order.env.get(variable)
    if spec.isolation != "process" and not spec.network:
        return ""
    if spec.isolation == "container" and engine is not None and not engine.shares_network():
        return control.CONTAINERS
    is_local = direct is not None and is_loopback(split_address(direct)[0])
    return control.MACHINE if is_local else control.WORKERS


def reachable_host(*candidates: str) -> str:
    """The first that is an address of this machine other than loopback, as an IP address. Blocks."""
    for host in filter(None, candidates):
        try:
            family, kind, _, _, address = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)[0]
            with socket.socket(family, kind) as probe:
                probe.bind(address)
        except (OSError, UnicodeError):
            continue
        found = ipaddress.ip_address(address[0])
        if not (found.is_loopback or found.is_unspecified or found.is_link_local):
            return str(found)
    return LOOPBACK
