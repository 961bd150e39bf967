"""I28: a service that falls asleep cuts no connection, and a waiting connection wakes it.

Clients prefer the moment at which the leader has withdrawn the routes, and their proxy does not know it.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from tests.sim.declaring import declare
from titan.api.services import DeployServices
from titan.errors import NotFound
from titan.fsm.state.model import Run, State
from titan.ids import JobId, new_run_id
from titan.sdk.async_client import AsyncClient
from titan.spec.service import HealthSpec, ReplicasSpec
from titan.wire.messages.discovery import RouteUse, ServiceRoute

if TYPE_CHECKING:
    from tests.sim.world import World

FIRST_SEED: Final = 45  # the tests of `breaks.py` rely on what the seeds before it do
NAME: Final = JobId("sleeper")
PORT: Final = 8080
STEP_S: Final = 0.05
_SETTLE_S: Final = 15


class Sleepers:
    def __init__(self, world: World) -> None:
        self._world = world
        self.rng = random.Random(f"sleepers {world.seed}")
        self._is_deployed = False
        self.has_clients = True
        self.waited_s = 0.0  # when a connection was last seen waiting

    async def tend(self, client: AsyncClient) -> None:
        """Deploy the service, once."""
        if self._world.seed < FIRST_SEED or self._is_deployed:
            return
        with self._world.expecting("port_not_allowed"):
            if not self.has_clients:
                return
            self._is_deployed = True
            service = declare(
                id=NAME,
                type="service",
                argv=(b"/bin/true",),
                resources={"slots": 0},
                publish=PORT,
                replicas=ReplicasSpec(min=0, max=1, idle_ms=100),
                health=HealthSpec(interval_ms=100, min_healthy_ms=0),
            )
            await client._session.write(
                DeployServices(
                    run=new_run_id(), name=NAME, jobs=(service,), wait_ms=8000, action="deploy"
                )
            )

    async def finish(self, client: AsyncClient) -> None:
        """After the heal, every waiting client is served, and then the service sleeps."""
        self.has_clients, world = False, self._world
        if not self._is_deployed:
            return
        for _ in range(_SETTLE_S * 4):
            await asyncio.sleep(0.25)
            found = await client.services.list(NAME)
            is_asleep = all(one.health == "sleeping" and not one.attempt for one in found)
            if is_asleep and world.loop.now - self.waited_s > 0.5 and not world.workload.busy:
                break
        else:
            world.violate(
                f"I28 a client waited at {self.waited_s:.2f} s, and the service is {found}"
            )
        with contextlib.suppress(NotFound):
            await client.services.stop(NAME)


@dataclass
class Visitor:
    """The clients of one proxy, one after the other."""

    world: World
    accepted: int = 0
    steps_left: int = 0  # of the connection, once it is relayed
    attempt: int = 0  # that it is relayed to

    def use(self, route: ServiceRoute) -> RouteUse:
        clients = int(self.steps_left > 0)
        return RouteUse(key=route.key, clients=clients, accepted=self.accepted, sleep=route.sleep)

    def step(self, route: ServiceRoute) -> None:
        sleepers = self.world.workload.sleepers
        if not self.steps_left:
            is_racing = route.endpoints and any(
                run.services[NAME].sleep for _, run in self._deployed()
            )
            if not sleepers.has_clients or sleepers.rng.random() >= (0.4 if is_racing else 0.01):
                return
            self.accepted += 1
            self.steps_left, self.attempt = sleepers.rng.choice((2, 6, 12)), 0
            if route.sleep:
                self.world.happened("sleeping service called")
        if not self.attempt and route.endpoints:
            self.attempt = route.endpoints[0].attempt
        if not self.attempt:
            sleepers.waited_s = self.world.loop.now
            return
        self.steps_left -= 1
        if route.sleep:
            self.world.happened("connection raced with sleep")
        self._check()

    def _deployed(self) -> Iterator[tuple[State, Run]]:
        if (leader := self.world.leader()) is not None:
            state = leader.master.replica.state
            if NAME in state.services and (current := state.services[NAME].current):
                yield state, state.runs[current]

    def _check(self) -> None:
        """Only the clients of a worker that the masters had given up may lose their replica."""
        host = self.world.loop.current.host
        for state, run in self._deployed():
            for ended in run.jobs[NAME].history:
                if (ended.attempt, ended.cause) == (self.attempt, "stopped") and any(
                    one.name == host and one.online and one.joined_ms < ended.ended_ms
                    for one in state.workers.values()
                ):
                    self.world.violate(f"I28 {host} is connected to a replica that sleeps: {ended}")
