"""Temporal's development server on a SQLite file, with its worker in the calling process."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import tempfile
import uuid
from collections.abc import Mapping
from datetime import timedelta
from importlib.metadata import version
from typing import Any

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from bench import program

TIMEOUT_S = 60
QUEUE = "bench"


@activity.defn
async def increment(number: int) -> int:
    return number + 1


@workflow.defn
class CountUp:
    @workflow.run
    async def run(self, number: int, steps: int) -> int:
        for _ in range(steps):
            number = await workflow.execute_activity(
                increment, number, start_to_close_timeout=timedelta(seconds=TIMEOUT_S)
            )
        return number


async def _connect(address: str) -> Client:
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            try:
                return await Client.connect(address)
            except RuntimeError:
                await asyncio.sleep(0.1)


async def _measure(address: str, sizes: Mapping[str, Any]) -> program.Figures:
    client, loop = await _connect(address), asyncio.get_running_loop()

    async def count_up(start: int, steps: int) -> int:
        return await client.execute_workflow(
            CountUp.run, args=[start, steps], id=uuid.uuid4().hex, task_queue=QUEUE
        )

    def run(starts: range, steps: int) -> list[int]:
        tasks = [asyncio.run_coroutine_threadsafe(count_up(start, steps), loop) for start in starts]
        return [task.result() for task in tasks]

    async with Worker(
        client,
        task_queue=QUEUE,
        workflows=[CountUp],
        activities=[increment],
        workflow_runner=UnsandboxedWorkflowRunner(),
    ):
        return await asyncio.to_thread(program.step_figures, run, sizes)


def steps(sizes: Mapping[str, Any]) -> program.Figures:
    if shutil.which("temporal") is None:
        raise SystemExit(
            "there is no temporal on the PATH; install temporalio-cli from conda-forge"
        )
    (port,) = program.free_ports(1)
    with tempfile.TemporaryDirectory(prefix="temporal-") as folder:
        serve = ["temporal", "server", "start-dev", "--headless", "--ip=127.0.0.1"]
        server = subprocess.Popen(
            [*serve, f"--port={port}", f"--db-filename={folder}/db"],
            env=os.environ | {"TEMPORAL_VERSION_CHECK_DISABLED": "1"},
            stdout=subprocess.DEVNULL,
        )
        try:
            return asyncio.run(_measure(f"127.0.0.1:{port}", sizes))
        finally:
            program.end(server, patience_s=1)


def _versions() -> dict[str, str]:
    ask = ["temporal", "--version"]
    cli = subprocess.check_output(ask, text=True).split()[2]
    return {"temporalio": version("temporalio"), "temporal CLI": cli}


if __name__ == "__main__":
    program.main({"steps": steps}, versions=_versions)
