"""The masters' CPU time for each call of a large repair: `python -m bench.titan.repairs [--calls N]`.

Three masters with TLS and without workers take detached calls from four request handlers. The calls then
get new code, are cancelled and are rerun. All but about 10,000 are archived between the last two, which the
cancellation's time includes. The last line shows the cheapest submission there is: a hundred bare commands
at a time, which share their log entry and their sync.
"""

from __future__ import annotations

import argparse
import asyncio
import os
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil

from bench.titan.backlog import TASK, call_of
from bench.titan.cluster import bench_cluster
from bench.titan.installed import project_with
from titan.sdk import AsyncClient

HANDLERS = 4
AT_ONCE = 100
IDLE_SHARE = 0.1  # of a core, for all masters together
SOURCE = """
from titan.sdk import task

@task(detach=True)
def mail(number, address):
    return {!r}
"""


def submit_from_handlers(submit: Callable[..., object], calls: int) -> None:
    def handle(first: int) -> None:
        for number in range(first, calls, HANDLERS):
            submit(number, f"user{number}@example.com")

    with ThreadPoolExecutor(HANDLERS) as pool:
        list(pool.map(handle, range(HANDLERS)))


async def submit_in_bulk(client: AsyncClient, calls: int) -> None:
    todo = iter(range(calls))

    async def submit() -> None:
        for number in todo:
            await client._session.write(call_of(number))

    await asyncio.gather(*(submit() for _ in range(AT_ONCE)))


async def measure(calls: int, submit: Callable[..., object]) -> None:
    async with (
        bench_cluster(workers=0, is_safe=True) as cluster,
        AsyncClient(cluster.addresses, deadline=600) as client,
    ):
        os.environ["TITAN_MASTERS"] = ",".join(cluster.addresses)
        masters = [psutil.Process(one.pid) for one in cluster.local.masters]

        def cpu_s() -> float:
            return float(sum(sum(master.cpu_times()[:2]) for master in masters))

        async def timed(title: str, work: Awaitable[object]) -> None:
            before_s = cpu_s()
            await work
            busy_until_s = -1.0
            while cpu_s() - busy_until_s > IDLE_SHARE:
                busy_until_s = cpu_s()
                await asyncio.sleep(1)
            each_ms = 1000 * (cpu_s() - before_s) / calls
            task, (namespace,) = await client.tasks.get(TASK), await client.namespaces.list()
            after = f"{task.waiting} waiting, {namespace.archived_runs} archived"
            print(f"{title:16}{each_ms:.2f} ms per call; then {after}", flush=True)

        await timed("submit", asyncio.to_thread(submit_from_handlers, submit, calls))
        Path("mailing.py").write_text(SOURCE.format("fixed"))
        await timed("new code", client.runs.repair(task=TASK, code=Path.cwd()))
        await timed("cancel", client.runs.repair(task=TASK, action="cancel"))
        await timed("rerun", client.runs.repair(task=TASK, calls="cancelled"))
        await timed("submit in bulk", submit_in_bulk(client, calls))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=100_000)
    calls = parser.parse_args().calls
    with project_with("mailing", SOURCE.format("broken")) as tasks:
        asyncio.run(measure(calls, tasks.mail.submit))


if __name__ == "__main__":
    main()
