"""Prints for how many round trips a distant slot is idle between jobs of 200 ms. Time is virtual."""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import statistics
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.sim.children import Execution
from tests.sim.world import World
from titan.api.commands import VERSION
from titan.sdk import AsyncClient, TitanJob

RTT_S = 0.1
JOB_S = 0.2
JOBS = 20


def idle_round_trips(folder: Path) -> dict[str, float]:
    """In a pipeline's first and second run. This process's clock is never right again."""
    world = World(1, folder=folder)
    worker, done = world.workers[0], []
    world.executions.draw_end = lambda: (JOB_S, 0)
    for master in world.masters:
        for pair in itertools.permutations((master.name, worker.name)):
            world.network.link(*pair).latency_s = RTT_S / 2
        master.start()
    worker.start()

    async def run_twice(client: AsyncClient) -> None:
        while await client._session.transport.cluster_version() < VERSION:
            await asyncio.sleep(0.1)  # an older run does not record how long its jobs ran
        for _ in range(2):
            jobs = [TitanJob(f"j{n}", command=["sleep", "0.2"]) for n in range(JOBS)]
            done.append(await (await client.runs.submit("wide", jobs)).wait(60))

    world.as_admin(run_twice)
    while len(done) < 2 and world.loop.now < 120:
        world.loop.run(world.loop.now + 0.25)
    assert done == ["COMPLETED"] * 2, (done, world.violations)
    ran = world.executions.all
    return {"idle_in_first_run": _idle(ran[:JOBS]), "idle_in_second_run": _idle(ran[-JOBS:])}


def _idle(ran: Sequence[Execution]) -> float:
    """The median, rounded, so that the simulation's jitter does not show."""
    gaps_s = (after.started_s - before.ended_s for before, after in itertools.pairwise(ran))
    return round(2 * statistics.median(gaps_s) / RTT_S) / 2


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        sys.stdout.write(json.dumps(idle_round_trips(Path(name))) + "\n")
    sys.stdout.flush()
    os._exit(0)  # simulated processes are not unwound
