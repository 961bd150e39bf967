"""I16: whatever happens during deploys, scaling and restarts, a file's services end up at one good version.

A deploy's verdict matches what runs afterwards, and once it has one, none of its jobs is left to run.
Migrations never overlap.
Version `bad` never passes its health check. Draws from a source of its own.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from tests.sim import open_runs, sleepers
from tests.sim.children import Execution
from tests.sim.declaring import declare
from tests.sim.routes import stale_route
from titan.api.base import ClientCommand
from titan.api.services import (
    DeployServices,
    DeployView,
    GetDeploy,
    RedeployService,
    ScaleService,
    ServiceStatus,
)
from titan.api.states import JobState
from titan.errors import NotFound, TitanError
from titan.exec.isolation.context import ProcessContext
from titan.exec.services.monitor import ProbeFailed
from titan.fsm.state.model import Run, State
from titan.fsm.state.records import CLOSED
from titan.ids import JobId, new_run_id
from titan.sdk.async_client import AsyncClient
from titan.spec.model import JobSpec
from titan.spec.service import UPDATES, HealthSpec, ReplicasSpec, RestartSpec

if TYPE_CHECKING:
    from tests.sim.world import World

_ORDERS_MAX: Final = 6
_NAMES: Final = (JobId("web"), JobId("db"))
_JOBS: Final = (JobId("migrate-db"), JobId("smoke-web"))
_SETTLE_S: Final = 15


def is_service(execution: Execution) -> bool:
    """Whether the process is a replica, or a job of a deploy."""
    return execution.job.partition(".")[0] in (*_NAMES, *_JOBS, sleepers.NAME)


async def probe(_monitor: object, context: ProcessContext, _health: HealthSpec) -> None:
    """Stands where `ServiceMonitor._question` stands."""
    if context.order.spec.env.get("VERSION") == "bad":
        raise ProbeFailed("it is the bad version")


class Rollouts:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"rollouts {world.seed}")
        self._orders = _ORDERS_MAX if self._rng.random() < 0.5 else 0
        self._versions = 0
        self._wrong = ""

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Now and then: deploy, scale or restart."""
        if self._orders >= _ORDERS_MAX or self._rng.random() >= 0.04:
            return
        self._orders += 1
        try:
            await client._session.write(await self._order(client))
        except TitanError as error:
            self._world.expect(error, NotFound, "rollout_in_progress", "job_unconfirmed")
            self._world.note(f"{name} has not changed the services, or does not know: {error}")

    async def _order(self, client: AsyncClient) -> ClientCommand:
        kind, count = self._rng.random(), self._rng.randint(1, 3)
        replicas = ReplicasSpec(min=count, max=count)
        if self._versions and kind < 0.2:
            status = await client.services.status("web")
            return ScaleService(run=status.run, job=status.name, replicas=replicas)
        if self._versions and kind < 0.3:
            return RedeployService(run=new_run_id(), name=_NAMES[0], action="restart", wait_ms=2000)
        self._versions += 1
        version = str(self._versions)
        web = _service("web", "bad" if kind > 0.8 else version, replicas)
        db = _service("db", version, None)
        if self._world.seed >= open_runs.FIRST_SEED:  # their workers then have routes
            web, db = replace(web, uses=(db.id,)), replace(db, uses=(web.id,))
        jobs: tuple[JobSpec, ...] = (web, db)
        has_jobs = self._world.seed >= open_runs.FIRST_SEED and self._rng.random() < 0.7
        if has_jobs:
            jobs = self._with_jobs(web, db)
        return DeployServices(
            run=new_run_id(),
            name="shop",
            jobs=jobs,
            wait_ms=2000,
            action="deploy",
            is_strict=True,
            fingerprints={name: {"file": version} for name in _NAMES},
        )

    def _with_jobs(self, web: JobSpec, db: JobSpec) -> tuple[JobSpec, ...]:
        """A migration and a smoke test. Now and then no worker can run one of them."""
        migrate, smoke = (
            declare(
                id=name,
                argv=(b"/bin/true",),
                resources={"slots": 0},
                retries=0,
                timeout_ms=3000,
                requirement=("nowhere",) if self._rng.random() < 0.15 else web.requirement,
            )
            for name in _JOBS
        )
        db = replace(db, depends_on=(migrate.id,), update=self._rng.choice(UPDATES))
        return web, db, migrate, replace(smoke, depends_on=(web.id,))

    async def finish(self, client: AsyncClient) -> None:
        """After the heal: wait until the services are as they should be, then stop them."""
        if not self._versions:
            self._orders = _ORDERS_MAX  # nobody would stop what a late client deploys
            return
        found: list[ServiceStatus] = []
        for _ in range(_SETTLE_S * 4):
            await asyncio.sleep(0.25)
            found = []
            for name in _NAMES:
                with contextlib.suppress(NotFound):
                    found.append(await client.services.status(name))
            self._wrong = _unsettled(found) or stale_route(self._world, found)
            if not self._wrong and not self._world.workload.busy:
                break
        # One that has lost its worker too often ends for good, and then only the other is left.
        if len({one.fingerprint["file"] for one in found}) > 1:
            self._wrong = f"I16 the services of one file are at different versions: {found}"
        for one in found:
            await self._check_verdicts(client, one)
            await client.services.stop(one.name)

    async def _check_verdicts(self, client: AsyncClient, status: ServiceStatus) -> None:
        """What runs is the newest version whose deploy has succeeded."""
        if status.rollout:
            return
        for one in await client.services.history(status.name):
            with contextlib.suppress(NotFound):  # its run has just expired
                view = await client._session.read(GetDeploy(run=one.run), DeployView)
                if one.revision >= status.revision and (view.status == "succeeded") != (
                    one.run == status.run
                ):
                    self._wrong = f"I16 {view} does not match what runs: {status}"

    def judge(self, state: State) -> Iterator[str]:
        """What was wrong after the heal."""
        if self._wrong:
            yield self._wrong
        migrations = [one for one in self._world.executions.all if one.job == _JOBS[0]]
        for earlier, later in itertools.combinations(migrations, 2):
            if earlier.ended_s is not None and earlier.ended_s > later.started_s:
                yield f"I16 two migrations ran at once: {earlier} and {later}"
        for run in state.runs.values():
            yield from _against_verdict(run)
            if run.name == sleepers.NAME:
                continue
            if run.rollout is not None and run.rollout.failure:
                self._world.happened("rollout rolled back")
            elif run.rollout is not None and b"bad" in run.jobs[_NAMES[0]].spec:
                yield f"I16 the bad version of {run.id} was not rolled back"
            elif run.rollout is not None:
                self._world.happened("rollout completed")


def _against_verdict(run: Run) -> Iterator[str]:
    if run.rollout is None or run.rollout.phase != CLOSED:
        return
    for job in run.jobs.values():
        if run.rollout.failure and not job.state.is_over:
            yield f"I16 the failed deploy {run.id} has left '{job.id}' {job.state.value}"
        if not run.rollout.failure and job.id in _JOBS and job.state is not JobState.COMPLETED:
            yield f"I16 the deploy {run.id} has succeeded, but '{job.id}' is {job.state.value}"


def _service(name: str, version: str, replicas: ReplicasSpec | None) -> JobSpec:
    return declare(
        id=JobId(name),
        type="service",
        argv=(b"/bin/true",),
        env={"VERSION": version},
        resources={"slots": 0},
        replicas=replicas,
        drain_ms=200,
        health=HealthSpec(interval_ms=100, min_healthy_ms=100),
        restart=RestartSpec(backoff_ms=50, backoff_cap_ms=200),
    )


def _unsettled(found: list[ServiceStatus]) -> str:
    for one in found:
        if one.rollout or not one.ready == len(one.replicas) == one.wanted:
            return f"I16 {one.name} has not settled: {one}"
    return ""
