"""Namespaces under faults: two teams use the names that the default namespace uses, and meet nobody.

A write that strayed into the default namespace would break its history of keys as well. Draws from a source
of its own.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from tests.sim import happenings, secrecy
from tests.sim.declaring import declare
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.errors import TitanError
from titan.fsm.state.model import State
from titan.ids import JobId, RunId, new_run_id
from titan.sdk.async_client import AsyncClient

if TYPE_CHECKING:
    from tests.sim.world import World

NAMESPACES: Final = ("red", "blue")
_KEY: Final = "a"
_RUNS_MAX: Final = 4


class Tenants:
    """Each has a key, a secret and a pipeline; all of them hold the name of their namespace."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"tenants {world.seed}")
        self._settled: dict[str, None] = {}
        self.runs: dict[RunId, str] = {}  # that somebody has tried to start, and where

    async def tend(self, name: str) -> None:
        """Now and then: work in one of them."""
        if self._rng.random() >= 0.02:
            return
        world, namespace = self._world, self._rng.choice(NAMESPACES)
        client = AsyncClient(
            world.addresses, deadline=world.settings.deadline_s, namespace=namespace
        )
        try:
            await self._work(client, namespace)
        except TitanError as error:
            world.expect(error)
            world.note(f"{name} does not know what it has done in {namespace}: {error}")
        await client.close()

    async def _work(self, client: AsyncClient, namespace: str) -> None:
        if namespace not in self._settled:
            await client.store.set(_KEY, namespace)
            await client.secrets.set(secrecy.NAME, namespace)
            uses = {secrecy.NAME: f"${{{{ secrets.{secrecy.NAME} }}}}"}
            job = declare(id=JobId(namespace), argv=(b"/bin/true",), secrets=uses, retries=0)
            await client._session.write(SavePipeline(name=happenings.PIPELINE, jobs=(job,)))
            self._settled[namespace] = None
        if len(self.runs) < _RUNS_MAX:
            run = new_run_id()
            self.runs[run] = namespace
            await client._session.write(SubmitSaved(run=run, name=happenings.PIPELINE))
        seen = [await client.store.get(_KEY)]
        seen += [self.runs.get(RunId(one.id)) for one in await client.runs.list()]
        if any(one != namespace for one in seen):
            self._world.violate(f"I12 {namespace} sees what is of {seen}")

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        for execution in self._world.executions.all:
            if namespace := self.runs.get(RunId(execution.run)):
                found = (
                    state.runs[RunId(execution.run)].namespace,
                    execution.job,
                    execution.secret,
                )
                if found != (namespace,) * 3:
                    yield f"I12 a job of {namespace} had namespace, pipeline and secret of {found}"
                self._world.happened("job in a namespace")
