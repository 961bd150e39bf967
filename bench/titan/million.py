"""A million live jobs in one cluster: `python -m bench.titan.million [--jobs N] [--workers N]`.

Three real masters. Simulated workers (`answering.py`) take what fits into their slots and
hold it, so all jobs stay live through a snapshot, a restart, a failover and the restart of all masters.
Then the workers answer at once and every job runs to its end. A line for each phase:

  s          how long it lasted
  cpu s      processor time of the master that used most
  no write   the longest that one of a series of puts waited, in ms
  lag, busy  the longest standstill of any master's loop, and how long it computed in one, in ms
  B a job    resident memory beyond that before the first job: of the smallest master, and of the largest
  terms      elections; one is expected where the leader is killed
  load       the machine's load average: far above its cores, only processor time and bytes mean something

On a busy machine, or with thousands of workers, set TITAN_RTT_BUDGET_MS=200 (docs/operate/scaling.md).
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import multiprocessing
import os
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ProcessPoolExecutor
from typing import Final

import psutil
import uvloop

from bench.titan.cluster import BenchCluster, bench_cluster
from bench.titan.scale import SLOTS, Standstills, answering, metric, resident_bytes
from titan.sdk import AsyncClient, TitanClient, TitanJob

PATIENCE_S: Final = 1800
PUT_EVERY_S: Final = 0.02
LOOK_EVERY_S: Final = 0.5
IDLE_S: Final = 10
ROW: Final = "{:<22}{:>8}{:>8}{:>10}{:>7}{:>7}{:>12}{:>7}{:>6}"


def submit(addresses: tuple[str, ...], *, runs: int, jobs: int) -> list[str]:
    """In a process of its own, so that the puts wait for the cluster alone."""
    declared = [TitanJob(f"j{n}", command=["true"]) for n in range(jobs // runs)]
    with TitanClient(addresses, deadline=PATIENCE_S) as client:
        return [client.runs.submit("million", declared).id for _ in range(runs)]


class Phases:
    """Measures what happens inside `phase` and prints its line."""

    def __init__(self, cluster: BenchCluster, client: AsyncClient, *, jobs: int) -> None:
        self._cluster = cluster
        self._client = client
        self._jobs = jobs
        self._standstills = Standstills(cluster)
        self._empty_bytes = min(self._memory())
        heads = ("", "s", "cpu s", "no write", "lag", "busy", "B a job", "terms", "load")
        print(ROW.format(*heads))

    @contextlib.asynccontextmanager
    async def phase(self, name: str) -> AsyncIterator[None]:
        async with self._standstills.during(name), asyncio.timeout(PATIENCE_S):
            term, before, start = await self._term(), self._cpu_s(), time.perf_counter()
            is_over = asyncio.Event()
            putting = asyncio.create_task(self._longest_put_ms(is_over), name="puts")
            try:
                yield
            finally:
                is_over.set()
            took_s = time.perf_counter() - start
            cpu_s = max(used - before.get(pid, 0) for pid, used in self._cpu_s().items())
            waits = [await putting]
        waits += [self._standstills.longest_ms[kind, name] for kind in ("lag", "busy")]
        each = [(one - self._empty_bytes) // self._jobs for one in self._memory()]
        cells = [f"{took_s:.1f}", f"{cpu_s:.1f}", *map(round, waits), f"{min(each)}-{max(each)}"]
        cells += [await self._term() - term, f"{os.getloadavg()[0]:.1f}"]
        print(ROW.format(name, *cells), flush=True)

    async def _longest_put_ms(self, is_over: asyncio.Event) -> float:
        longest_s = 0.0
        while not is_over.is_set():
            start = time.perf_counter()
            await self._client.store.set("probe", "x")
            longest_s = max(longest_s, time.perf_counter() - start)
            await asyncio.sleep(PUT_EVERY_S)
        return longest_s * 1e3

    async def _term(self) -> int:
        return int(max(await asyncio.to_thread(metric, self._cluster, "titan_raft_term")))

    def _pids(self) -> list[int]:
        return [one.pid for one in self._cluster.local.masters if one.is_alive]

    def _memory(self) -> list[int]:
        return [resident_bytes(pid) for pid in self._pids()]

    def _cpu_s(self) -> dict[int, float]:
        return {pid: sum(psutil.Process(pid).cpu_times()[:2]) for pid in self._pids()}


async def _in_order(client: AsyncClient, *, workers: int, jobs: int) -> None:
    """Until the leader has heard from every worker and has queued every job that none of them holds."""
    waiting = max(0, jobs - workers * SLOTS)
    while True:
        fleet = await client.get_fleet()
        if (len(fleet.workers), fleet.queues.ready) == (workers, waiting):
            return
        await asyncio.sleep(LOOK_EVERY_S)


async def _failures(
    phases: Phases, cluster: BenchCluster, client: AsyncClient, *, workers: int, jobs: int
) -> None:
    async with phases.phase("leader killed"):
        killed = cluster.master(await cluster.leader())
        killed.kill()
        await _in_order(client, workers=workers, jobs=jobs)
    async with phases.phase("it starts again"):
        killed.start()
        await cluster.caught_up(timeout_s=PATIENCE_S)
    async with phases.phase("all killed, started"):
        for master in cluster.local.masters:
            master.kill()
        for master in cluster.local.masters:
            master.start()
        await _in_order(client, workers=workers, jobs=jobs)
        await cluster.caught_up(timeout_s=PATIENCE_S)


async def measure(*, jobs: int, runs: int, workers: int, cancel: bool) -> None:
    async with (
        bench_cluster(workers=0) as cluster,
        AsyncClient(cluster.addresses, deadline=PATIENCE_S) as client,
        contextlib.AsyncExitStack() as stack,
    ):
        await cluster.caught_up()
        phases = Phases(cluster, client, jobs=jobs)
        async with phases.phase("workers join"):
            fleet = answering(cluster.addresses, count=workers, holds=True)
            release = await stack.enter_async_context(fleet)
            await _in_order(client, workers=workers, jobs=0)
        async with phases.phase("submit"):
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
                submitted = pool.submit(submit, cluster.addresses, runs=runs, jobs=jobs)
                await asyncio.wrap_future(submitted)
            await _in_order(client, workers=workers, jobs=jobs)
        async with phases.phase("idle"):
            await asyncio.sleep(IDLE_S)
        async with phases.phase("runs, workers, why"):
            await client.runs.list()
            await client.workers.list()
            await client.jobs.why(f"j{jobs // runs - 1}")
        async with phases.phase("snapshot"):
            await cluster.take_snapshot()
        await _failures(phases, cluster, client, workers=workers, jobs=jobs)
        await _end(phases, client, submitted.result(), release=None if cancel else release)


async def _end(
    phases: Phases, client: AsyncClient, runs: list[str], *, release: Callable[[], None] | None
) -> None:
    if release is None:
        async with phases.phase("all cancelled"):
            for run in reversed(runs):
                await client.runs.cancel(run)
                assert await client.runs.wait(run, timeout=PATIENCE_S) == "CANCELLED"
    else:
        async with phases.phase("all jobs run"):
            release()
            for run in runs:
                assert await client.runs.wait(run, timeout=PATIENCE_S) == "COMPLETED"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--jobs", type=int, default=1_000_000, help="of all runs together")
    parser.add_argument("--runs", type=int, default=10)
    parser.add_argument("--workers", type=int, default=1000)
    parser.add_argument("--cancel", action="store_true", help="the jobs, instead of running them")
    asked = parser.parse_args()
    if asked.runs < 1 or asked.jobs < 1 or asked.jobs % asked.runs:
        parser.error("--jobs must be a multiple of --runs")
    uvloop.run(
        measure(jobs=asked.jobs, runs=asked.runs, workers=asked.workers, cancel=asked.cancel)
    )


if __name__ == "__main__":
    main()
