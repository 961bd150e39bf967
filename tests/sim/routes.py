"""I20: a worker's routing table leads only to good replicas of the service, and catches up after faults.

No service starts on a port to which a running worker still routes another.

The proxy's process is simulated: it keeps its configuration and relays nothing.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, Final

from msgspec.structs import replace

from tests.sim.sleepers import NAME, STEP_S, Visitor
from titan.api.services import ServiceStatus
from titan.exec.proxy.control import Config, Status
from titan.wire.messages.discovery import ServiceRoute

if TYPE_CHECKING:
    from tests.sim.children import Execution
    from tests.sim.hosts import WorkerHost
    from tests.sim.world import World

_FIRST_PORT: Final = 40_000


class SimProxy:
    """Stands where `titan.exec.proxy.client.ProxyClient` stands."""

    world: ClassVar[World]
    kept: ClassVar[dict[Path, Config]] = {}  # for the next process of a worker

    def __init__(self, path: Path, inherited: Config) -> None:
        self._path = path
        self.inherited = self.config = inherited
        self._statuses: asyncio.Queue[Status] = asyncio.Queue()
        self._visitor = Visitor(self.world)

    @classmethod
    async def start(cls, path: Path) -> SimProxy:
        return cls(path, Config())

    @classmethod
    async def adopt(cls, path: Path) -> SimProxy | None:
        return cls(path, cls.kept.pop(path)) if path in cls.kept else None

    def configure(self, config: Config) -> None:
        bound = tuple(replace(one, port=one.port or _FIRST_PORT) for one in config.listeners)
        self.config = replace(config, listeners=bound)
        self._statuses.put_nowait(self._status())
        ran = {one.attempt: one for one in self.world.executions.all}
        for route in config.routes:
            for endpoint in route.endpoints:
                self.world.happened("replica routed")
                one = ran.get(endpoint.attempt)
                if one is None or one.job.partition(".")[0] != route.key.name or one.is_bad:
                    self.world.violate(f"I20 {route.key.name} is routed to {endpoint}: {one}")

    async def statuses(self) -> AsyncIterator[Status]:
        """As a real proxy does, report a relayed connection only with the next period."""
        for step in itertools.count():
            if not self._statuses.empty() or not self._sleepers():
                yield await self._statuses.get()
                continue
            await asyncio.sleep(STEP_S)
            for route in self._sleepers():
                self._visitor.step(route)
                if route.sleep or step % 5 == 0:
                    self._statuses.put_nowait(self._status())

    def _sleepers(self) -> list[ServiceRoute]:
        return [route for route in self.config.routes if route.wake_ms]

    def _status(self) -> Status:
        uses = tuple(map(self._visitor.use, self._sleepers()))
        return Status(listeners=self.config.listeners, index=self.config.index, uses=uses)

    async def close(self, *, is_kept: bool = False) -> None:
        if is_kept:
            self.kept[self._path] = self.config


def check_port(began: Execution) -> None:
    """A process has begun."""
    world, name = SimProxy.world, began.job.partition(".")[0]
    for host in world.workers if began.port else ():
        for route in _routes(host) if host.life is not None else ():
            addresses = [one.address for one in route.endpoints]
            if route.key.name != name and f"{began.host}:{began.port}" in addresses:
                world.violate(f"I20 {began.job} takes a port that {host.name} routes to: {route}")


def _routes(host: WorkerHost) -> Sequence[ServiceRoute]:
    parts = getattr(host.worker, "_parts", None)  # not before it has opened its data directory
    proxy = None if parts is None else parts.addresses._proxy
    return () if proxy is None else proxy.config.routes


def stale_route(world: World, services: Sequence[ServiceStatus]) -> str:
    """A route of a worker that differs from the replicas of its settled service; "" if there is none."""
    wanted = {one.name: {replica.attempt for replica in one.replicas} for one in services}
    for host in world.workers:
        for route in (one for one in _routes(host) if one.key.name != NAME):
            if {one.attempt for one in route.endpoints} != wanted.get(route.key.name, set()):
                return f"I20 {host.name} has the route {route}, but the replicas are {wanted}"
    return ""
