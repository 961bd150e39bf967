"""A cluster whose leader and worker are killed while a job waits at a marked point."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import time
from collections.abc import AsyncIterator
from pathlib import Path

from tests.cluster.cluster import Cluster, kill, running, wait_until
from titan.sdk import AsyncClient, TitanJob


def hold_once() -> None:
    """In the job: the first attempt says where it runs, and waits to be killed."""
    if os.environ["TITAN_ATTEMPT_NUMBER"] == "1":
        with open(os.environ["FOLDER"] + "/held", "w") as file:
            file.write(os.environ["TITAN_WORKER_ID"])
        time.sleep(600)


def job(source: str, folder: Path, **env: str) -> TitanJob:
    script = "import os, time\n" + inspect.getsource(hold_once) + source
    given = {"FOLDER": os.fspath(folder), **env}
    return TitanJob("agent", script_content=script, env=given, lost_after=0, retries=0)


@contextlib.asynccontextmanager
async def three_masters(folder: Path) -> AsyncIterator[Cluster]:
    async with running(Cluster(folder / "data", masters=3, workers=2, slots=1)) as cluster:
        yield cluster


async def held(folder: Path) -> str:
    return await wait_until(
        lambda: asyncio.to_thread((folder / "held").read_text), bool, timeout_s=90
    )


async def kill_leader_and_worker(cluster: Cluster, folder: Path) -> None:
    worker = await held(folder)
    name = next(one.name for one in await cluster.list_workers() if one.id == worker)
    await cluster.kill_leader()
    kill(next(one for one in cluster.workers if one.name == name))


async def log_after_failures(made: TitanJob, folder: Path) -> str:
    """Runs the job to completion, and returns the log of its second attempt."""
    async with three_masters(folder) as cluster, AsyncClient(cluster.addresses) as client:
        run = await client.submit_job(made)
        await kill_leader_and_worker(cluster, folder)
        state = await run.wait(90)
        log = await run.logs("agent")
        assert (state, (await client.get_job("agent", run)).attempts) == ("COMPLETED", 2), log
        steps = await client.job_steps("agent", run)
    return log + "".join(f"{one.name}|{one.input}|{one.result}|{one.units}\n" for one in steps)
