"""Bytes on the masters' network interfaces while an array alternates between two workers.

`python -m bench.titan.transfers alternate '{"mib": 100}'`. Every master and worker has a network namespace
of its own, which needs root and iproute2.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench import program
from bench.titan.cluster import versions
from bench.titan.data import PATIENCE_S, SETTLE_S, Sizes, arrays  # type: ignore[attr-defined]
from chaos.network.namespaces import Namespaces
from titan.sdk import AsyncClient, pipeline, task

MASTERS, HOPS = 3, 4
CLOSED = ("--no-peer-port",)
WORKERS = {"left": (), "right": (), "closed-left": CLOSED, "closed-right": CLOSED}
CASES = {
    "durable": (False, ("left", "right")),
    "direct": (True, ("left", "right")),
    "relayed": (True, ("closed-left", "closed-right")),
}


def _commands(network: Namespaces) -> list[list[str]]:
    masters = ",".join(place.address for place in network.places[:MASTERS])
    commands = [
        ["node", "--listen", place.address, "--http", place.http, "--peers", masters, "--insecure"]
        for place in network.places[:MASTERS]
    ]
    for place, (tag, options) in zip(network.places[MASTERS:], WORKERS.items(), strict=True):
        host = place.address.rpartition(":")[0]
        commands.append(["worker", "--masters", masters, "--advertise", host, "--tag", tag])
        commands[-1] += ["--container-engine", "none", "--run-as", "root", *options]
    return commands


async def _settled_bytes(network: Namespaces) -> int:
    """Waits for the third copies, which are written after a run has finished."""
    seen = -(2**20)
    while (now := sum(map(network.traffic_bytes, range(MASTERS)))) - seen >= 2**20:
        seen = now
        await asyncio.sleep(SETTLE_S)
    return now


async def _run(client: AsyncClient, case: str, *, seed: int, mib: float) -> None:
    is_transient, tags = CASES[case]
    with pipeline(case, transient=is_transient) as graph:
        value = task(serializer="pickle", worker_tags=tags[0])(arrays.make)(seed, mib)
        for hop in range(1, HOPS + 1):
            value = task(serializer="pickle", worker_tags=tags[hop % 2])(arrays.bump)(value)
        first = task(serializer="pickle", worker_tags=tags[HOPS % 2])(arrays.head)(value)
    run = await client.submit_pipeline(graph)
    assert await run.result(first, PATIENCE_S) == seed + HOPS


async def _cases(network: Namespaces, sizes: Sizes) -> program.Figures:
    figures = {}
    async with AsyncClient([place.address for place in network.places[:MASTERS]]) as client:
        for number, case in enumerate(CASES):
            await _run(client, case, seed=0, mib=0.1)
            before, start = await _settled_bytes(network), time.perf_counter()
            await _run(client, case, seed=100 * number, mib=sizes["mib"])
            figures[f"{case}_s"] = time.perf_counter() - start
            figures[f"{case}_masters_mib"] = (await _settled_bytes(network) - before) / 2**20
    return figures


async def _measure(sizes: Sizes, folder: Path) -> program.Figures:
    network = Namespaces(masters=MASTERS + len(WORKERS))
    processes = []
    try:
        await network.open()
        for number, words in enumerate(_commands(network)):
            command = [*network.launch(number).prefix, sys.executable, "-m", "titan", *words]
            command += ["--data", str(folder / str(number))]
            processes.append(await asyncio.to_thread(_start, command))
        return await _cases(network, sizes)
    finally:
        for process in reversed(processes):
            await asyncio.to_thread(program.end, process)
        await network.close()


def _start(command: list[str]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def _alternate(sizes: Sizes) -> program.Figures:
    with tempfile.TemporaryDirectory(prefix="titan-bench-") as folder:
        return asyncio.run(_measure(sizes, Path(folder)))


if __name__ == "__main__":
    program.main({"alternate": _alternate}, versions=versions)
