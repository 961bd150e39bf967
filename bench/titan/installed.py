"""Everyday calls and shell jobs on a cluster as `titan install` sets it up."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import uvloop

from bench import program
from bench.titan import containers
from bench.titan.cluster import bench_cluster, has_workers, versions
from titan.sdk import AsyncClient, TitanClient, TitanJob, task
from titan.sdk.futures import session

PATIENCE_S = 600
Sizes = Mapping[str, Any]


@contextlib.contextmanager
def project_with(module: str) -> Iterator[Any]:
    """Import a module of `work/` from a project of its own, and end the run of its calls afterwards."""
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        shutil.copy(Path(__file__).with_name("work") / f"{module}.py", folder)
        sys.path.insert(0, folder)
        try:
            yield importlib.import_module(module)
        finally:
            session.finish(cancels=True)
            del sys.modules[module]


def calls(sizes: Sizes) -> program.Figures:
    def mapper(function: Any) -> Any:
        options: dict[str, Any] = {"image": containers.IMAGE} if sizes.get("in_container") else {}
        if function is work.one_cpu:
            options["resources"] = {"cpus": 1}
        remote = task(**options)(function)
        return lambda items: remote.map(items).result()

    with project_with("everyday") as work:
        return dict(work.rates(mapper, sizes))


def shell_jobs(sizes: Sizes) -> program.Figures:
    with TitanClient() as client:
        for count in (20, sizes["jobs"]):
            jobs = [TitanJob(f"j{number}", command="true") for number in range(count)]
            start = time.perf_counter()
            assert client.submit_dag("shell", jobs).wait(PATIENCE_S) == "COMPLETED"
        return {"per_s": len(jobs) / (time.perf_counter() - start)}


def _installed(measure: program.Measure) -> program.Measure:
    async def run(sizes: Sizes) -> program.Figures:
        os.environ["TITAN_EDITION"] = str(sizes.get("edition", 3))
        async with contextlib.AsyncExitStack() as stack:
            options: list[str] = []
            if sizes.get("in_container"):
                options = stack.enter_context(containers.worker_options())
            cluster = await stack.enter_async_context(
                bench_cluster(
                    is_safe=True, is_installed=sizes.get("run_as", True), worker_options=options
                )
            )
            async with AsyncClient(cluster.addresses) as client:
                await has_workers(client)
            os.environ["TITAN_MASTERS"] = ",".join(cluster.addresses)
            return await asyncio.to_thread(measure, sizes)

    return lambda sizes: uvloop.run(run(sizes))


if __name__ == "__main__":
    program.main(
        {"everyday": _installed(calls), "shell": _installed(shell_jobs)}, versions=versions
    )
