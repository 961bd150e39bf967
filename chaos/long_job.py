"""The scenario `long-job`: a 10-minute job must start once through ten 30-second network drops, an
upgrade of its worker and a leader kill. It has no `lost_after`, and another worker could take it."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from chaos.control import RECORDS, Member
from chaos.faults import links, processes
from chaos.faults.base import Injected, World
from chaos.network.base import repository
from chaos.traffic.runs import executions
from titan.sdk import AsyncClient, TitanJob

JOB_S: Final = 600
DROPS: Final = 10
DROP_S: Final = 30
FIRST_DROP_S: Final = 70  # by then the default `lost_after` covers a drop
BETWEEN_S: Final = 15
UPGRADE_AFTER_DROP: Final = 4
KILL_DURING_DROP: Final = 7
END_TIMEOUT_S: Final = 300

# Its own calls to the cluster take the worker's route, so they are cut off too.
PROGRAM: Final = """
import json, os, sys, time
from chaos.launcher import take_detours
take_detours(json.loads(os.environ["CHAOS_ROUTES"]))
from titan.sdk import TitanClient

def record(*words):
    name = "{CHAOS_RECORDS}/{TITAN_RUN_ID}.{TITAN_JOB_ID}.{TITAN_ATTEMPT}".format_map(os.environ)
    with open(name, "a") as file:
        print(" ".join(map(str, words)).format_map(os.environ), file=file)

record("start {TITAN_FENCE} {TITAN_ATTEMPT_NUMBER}", os.getpid(), time.time_ns(), "{TITAN_WORKER_ID}")
client, began = TitanClient(), time.monotonic()
for second in range(1, int(sys.argv[1]) + 1):
    time.sleep(max(0, began + second - time.monotonic()))
    print(client.store.incr("long-job"))
record("end 0", time.time_ns())
"""


async def play(world: World) -> None:
    """Submit the job, inject the faults and check the result."""
    cluster = world.cluster
    job = TitanJob(
        "long",
        command=[sys.executable, "-c", PROGRAM, str(JOB_S)],
        env={RECORDS: str(cluster.records), "PYTHONPATH": str(repository())},
        retries=0,
    )
    async with AsyncClient(list(cluster.addresses)) as client:
        run = await client.runs.submit_job(job)
        await asyncio.sleep(FIRST_DROP_S)
        names = {one.id: one.name for one in await client.workers.list()}
        name = names[(await client.jobs.get("long", run=run)).worker]
        await _inject(world, next(one for one in cluster.workers if one.name == name))
        async with asyncio.timeout(END_TIMEOUT_S):
            while not (view := await client.jobs.get("long", run=run)).ended_ms:
                await asyncio.sleep(1)
        log = await client.jobs.logs(run, "long")
    seen = {
        "state": str(view.state),
        "starts": sum(one["job"] == "long" for one in executions(cluster.records)),
        "is_log_complete": log.split() == [str(n + 1) for n in range(JOB_S)],
    }
    world.recorder.event("long-job", **seen)
    if seen != {"state": "COMPLETED", "starts": 1, "is_log_complete": True}:
        world.broken("a long job starts once", str(seen), *log.splitlines()[-5:])


async def _inject(world: World, worker: Member) -> None:
    for drop in range(1, DROPS + 1):
        async with _during(world, "cut-worker", await links.cut_worker(world, worker)):
            await asyncio.sleep(DROP_S / 2)
            if drop == KILL_DURING_DROP:
                async with _during(world, "kill-leader", await processes.kill_leader(world)):
                    await asyncio.sleep(DROP_S / 2)
            else:
                await asyncio.sleep(DROP_S / 2)
        await asyncio.sleep(BETWEEN_S)
        if drop == UPGRADE_AFTER_DROP:
            async with _during(
                world, "restart-worker", await processes.restart_worker(world, worker)
            ):
                worker.release = await asyncio.to_thread(_next_release, world.cluster.home)
            await asyncio.sleep(BETWEEN_S)


@contextlib.asynccontextmanager
async def _during(world: World, name: str, injected: Injected) -> AsyncIterator[None]:
    world.recorder.event("fault", name=name, phase="drawn", target="")
    world.recorder.event("fault", name=name, phase="begin", target=injected.target)
    try:
        yield
    finally:
        await injected.heal()
        world.recorder.event("fault", name=name, phase="end", target=injected.target)


def _next_release(home: Path) -> Path:
    """A copy of this release in another folder, with another version number."""
    folder = home / "next-release"
    for package in ("titan", "chaos"):
        shutil.copytree(repository() / package, folder / package)
    with (folder / "titan" / "__init__.py").open("a") as file:
        file.write('__version__ += ".post1"\n')
    return folder
