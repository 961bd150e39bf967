"""A large job's wait, and utilization, under an endless stream of small jobs.

    python -m bench.titan.backfill [--seconds 50] [--workers 2] [--slots 8] [--large 4]

Small jobs sleep for 0.5 to 1.5 s, and the queue never runs dry. Every few seconds a job of priority 100
asks for `--large` slots. Utilization is the share of slot time held by attempts, from assignment to result.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import random
import statistics
import time
from typing import Final

import uvloop

from bench.titan.cluster import bench_cluster, has_workers
from titan.api.jobs import JobView
from titan.sdk import AsyncClient, TitanJob

WARM_UP_S: Final = 4.0
LARGE_S: Final = 3.0
PAUSE_S: Final = 2.0  # between the end of a large job and the next
TARGET: Final = 0.9


async def stream(client: AsyncClient, runs: list[str], *, batch: int) -> None:
    """Keep at least `batch` small jobs ready."""
    rng = random.Random(1)
    while True:
        if (await client.get_fleet()).queues.ready < batch:
            sleeps = [f"sleep {rng.uniform(0.5, 1.5):.2f}" for _ in range(2 * batch)]
            jobs = [TitanJob(f"small{n}", command=one) for n, one in enumerate(sleeps)]
            runs.append(str(await client.runs.submit("small", jobs)))
        await asyncio.sleep(0.5)


async def large_jobs(client: AsyncClient, runs: list[str], *, slots: int) -> None:
    """One after the other."""
    while True:
        job = TitanJob(
            "large", command=f"sleep {LARGE_S}", priority=100, resources={"slots": slots}
        )
        run = await client.runs.submit("large", [job])
        runs.append(str(run))
        await run.wait()
        await asyncio.sleep(PAUSE_S)


def held_ms(job: JobView, *, begin_ms: int, end_ms: int) -> int:
    """How long the job held its slots between these times."""
    if not job.started_ms:
        return 0
    return max(0, min(job.ended_ms or end_ms, end_ms) - max(job.started_ms, begin_ms))


async def measure(given: argparse.Namespace) -> bool:
    """Print the figures; returns whether they meet the target."""
    total, small, large = given.workers * given.slots, list[str](), list[str]()
    async with (
        bench_cluster(workers=given.workers, slots=given.slots) as cluster,
        AsyncClient(cluster.addresses) as client,
    ):
        await has_workers(client, count=given.workers)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(stream(client, small, batch=3 * total))]
            await asyncio.sleep(WARM_UP_S)
            begin_ms = round(time.time() * 1000)
            tasks.append(group.create_task(large_jobs(client, large, slots=given.large)))
            await asyncio.sleep(given.seconds)
            end_ms = round(time.time() * 1000)
            for task in tasks:
                task.cancel()
        busy_ms, waits_s = 0, []
        for run in (*small, *large):
            for job in await client.jobs.list(run):
                slots = given.large if run in large else 1
                busy_ms += slots * held_ms(job, begin_ms=begin_ms, end_ms=end_ms)
                if run in large:
                    created_ms = (await client.runs.get(run)).created_ms
                    waits_s.append(((job.started_ms or end_ms) - created_ms) / 1000)
    utilization = busy_ms / total / (end_ms - begin_ms)
    print(f"{given.workers} workers with {given.slots} slots; load {os.getloadavg()[0]:.1f}")
    print(
        f"{len(waits_s)} jobs of {given.large} slots waited {statistics.median(waits_s):.2f} s "
        f"(median), at most {max(waits_s):.2f} s"
    )
    print(f"utilization {utilization:.1%} (target {TARGET:.0%})")
    return utilization >= TARGET and max(waits_s) < given.seconds / 2


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=50)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--slots", type=int, default=8)
    parser.add_argument("--large", type=int, default=4, help="slots of the large job")
    raise SystemExit(not uvloop.run(measure(parser.parse_args())))


if __name__ == "__main__":
    main()
