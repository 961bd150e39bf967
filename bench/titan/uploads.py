"""What large HTTP calls cost three masters on loopback: `python -m bench.titan.uploads`.

Callers send files to a paused task all at once, and wait. Then one call adds up a long list of numbers.
The program prints each master's peak memory and longest stall, and exits with 1 after an election.
The files are the same unless `--distinct` is given, which needs 12 GB of disk for 500 of them.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import contextlib
import os
import re
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final

import aiohttp

from bench.titan.cluster import BenchCluster, bench_cluster, has_workers
from titan.common.system_calls import raise_file_limit
from titan.limits import MIB
from titan.sdk import AsyncClient

TASKS: Final = """
from titan.sdk import task

@task
def size(data: bytes) -> int:
    return len(data)

@task
def total(values: list[float]) -> float:
    return sum(values)
"""
_STALL_MEMORY_S: Final = 10
_PIECE_BYTES: Final = 256 * 1024


class Load:
    """Calls the leader over HTTP, and reads the metrics of all masters."""

    def __init__(
        self, cluster: BenchCluster, http: aiohttp.ClientSession, *, urls: dict[str, str], at: str
    ) -> None:
        self._cluster, self._http, self._urls, self._api = cluster, http, urls, f"{urls[at]}/api/v1"
        self._stalls: dict[str, tuple[float, float]] = {}  # since the last report

    async def post(self, path: str, *parts: bytes) -> tuple[int, Any]:
        """Send a body without copying it, and return the status and the result."""

        async def pieces() -> AsyncIterator[bytes]:
            for part in parts:
                for start in range(0, len(part), _PIECE_BYTES):
                    yield part[start : start + _PIECE_BYTES]

        async with self._http.post(f"{self._api}/pipelines/{path}", data=pieces()) as answer:
            return answer.status, (await answer.json()).get("result")

    async def _metrics(self, url: str) -> dict[str, float]:
        async with self._http.get(f"{url}/metrics") as answer:
            rows = re.findall(r"^titan_(\w+) (\S+)$", await answer.text(), re.M)
        found = {name: float(value) for name, value in rows}
        stall_ms, busy_ms = self._stalls.get(url, (0, 0))
        self._stalls[url] = (
            max(stall_ms, found["loop_lag_recent_max_ms"]),
            max(busy_ms, found["loop_busy_recent_max_ms"]),
        )
        return found

    async def watch(self) -> None:
        """Note the stalls until cancelled. A master remembers them for ten seconds."""
        while True:
            await asyncio.sleep(_STALL_MEMORY_S / 2)
            for url in self._urls.values():
                await self._metrics(url)

    async def report(self, title: str) -> int:
        """Print a line for each master, and return the highest Raft term."""
        print(f"{title} (load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} CPUs)")
        terms = []
        for address, url in self._urls.items():
            metrics = await self._metrics(url)
            stall_ms, busy_ms = self._stalls.pop(url)
            status = Path(f"/proc/{self._cluster.master(address).pid}/status").read_text()
            peak, now = (int(kib) // 1024 for kib in re.findall(r"Vm(?:HWM|RSS):\s+(\d+)", status))
            terms.append(int(metrics["raft_term"]))
            print(
                f"  {address}: peak {peak} MiB, now {now} MiB, term {terms[-1]}, longest stall "
                f"{stall_ms:.0f} ms, most CPU time in one {busy_ms:.0f} ms",
                flush=True,
            )
        return max(terms)


async def upload(load: Load, client: AsyncClient, size: argparse.Namespace) -> None:
    """Report once every caller waits or has been refused."""
    await load.post("size/pause", b"{}")
    text, began_s = base64.b64encode(os.urandom(8 * MIB - 3)), time.monotonic()
    heads = (b'{"parameters":{"data":"%04d' % (n * size.distinct) for n in range(size.callers))
    async with asyncio.TaskGroup() as group:
        callers = [
            group.create_task(load.post("size/runs?wait=3600", head, text, b'"}}'))
            for head in heads
        ]
        while True:
            ended = Counter(caller.result()[0] for caller in callers if caller.done())
            waiting = len(await client.runs.list(limit=size.callers))
            if waiting + ended.total() >= size.callers:
                break
            await asyncio.sleep(1)
        took_s = time.monotonic() - began_s
        await load.report(
            f"{waiting} uploads wait after {took_s:.0f} s; other answers: {dict(ended)}"
        )
        for caller in callers:
            caller.cancel()


async def measure(size: argparse.Namespace) -> int:
    """Return the number of elections."""
    async with contextlib.AsyncExitStack() as stack:
        project = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (project / "tasks.py").write_text(TASKS)
        cluster = await stack.enter_async_context(bench_cluster())
        stack.enter_context(contextlib.chdir(project))
        client = await stack.enter_async_context(AsyncClient(cluster.addresses))
        await has_workers(client)
        for name in ("size", "total"):
            await client.pipelines.set(name, f"{project}/tasks.py:{name}")
        http = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0),
            headers={"X-Titan-Request": "1"},
            timeout=aiohttp.ClientTimeout(total=3600),
        )
        await stack.enter_async_context(http)
        urls = {it.address: f"http://{it.http}" for it in (await client.cluster.status()).masters}
        load = Load(cluster, http, urls=urls, at=await cluster.leader())
        await asyncio.sleep(_STALL_MEMORY_S)  # The stalls of the start are forgotten.
        stack.callback(asyncio.create_task(load.watch(), name="stalls").cancel)
        first_term = await load.report("idle")
        await upload(load, client, size)
        numbers = b'{"parameters":{"values":[', b"0.5," * (size.numbers - 1), b"0.5]}}"
        answer = await load.post("total/runs?wait=600", *numbers)
        return await load.report(f"{size.numbers} numbers: {answer}") - first_term


def main() -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--callers", type=int, default=500)
    parser.add_argument("--numbers", type=int, default=10_000_000)
    parser.add_argument("--distinct", action="store_true")
    size = parser.parse_args()
    raise_file_limit(8 * size.callers + 1024)
    print(f"elections: {(elections := asyncio.run(measure(size)))}")
    raise SystemExit(elections > 0)


if __name__ == "__main__":
    main()
