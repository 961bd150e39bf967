"""A cluster whose worker is killed while a job waits at a marked point."""

from __future__ import annotations

import asyncio
import inspect
import os
import time
from pathlib import Path

from tests.cluster.cluster import Cluster, kill, wait_until
from titan.sdk import TitanJob


def hold_once() -> None:
    """In the job: the first attempt says that it has come here, and waits to be killed."""
    if os.environ["TITAN_ATTEMPT_NUMBER"] == "1":
        with open(os.environ["FOLDER"] + "/held", "w") as file:
            file.write(os.environ["TITAN_WORKER_ID"])
        time.sleep(600)


def job(source: str, folder: Path, **env: str) -> TitanJob:
    # A quarter of the time to import a framework would go into collections that find nothing.
    script = "import gc, os, time\ngc.disable()\n" + inspect.getsource(hold_once) + source
    given = {"FOLDER": os.fspath(folder), **env}
    return TitanJob("agent", script_content=script, env=given, lost_after=0, retries=0)


async def held(folder: Path) -> str:
    return await wait_until(
        lambda: asyncio.to_thread((folder / "held").read_text), bool, timeout_s=90
    )


async def log_after_a_crash(made: TitanJob, cluster: Cluster, folder: Path) -> str:
    """Runs the job to completion, and returns the log of its second attempt."""
    run = await cluster.client.runs.submit_job(made)
    await held(folder)
    kill(cluster.workers[0]).start()
    state = await run.wait(90)
    log = await run.logs("agent")
    assert (state, (await cluster.client.jobs.get("agent", run=run)).attempts) == (
        "COMPLETED",
        2,
    ), log
    steps = await cluster.client.jobs.steps(run, "agent")
    return log + "".join(f"{one.name}|{one.input}|{one.result}|{one.units}\n" for one in steps)
