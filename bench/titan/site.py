"""The longest stalls of a leader with a large, varied state: `python -m bench.titan.site --scale 0.1`.

At scale 1, a real master in this process has 10,000 scheduled pipelines in 50 namespaces, 5,000 workers,
and 100,000 waiting runs of 1,000 sizes. Each part of the load runs in turn, and each callback of the
event loop is timed in CPU time. Workers are records without connections, and there is no TLS.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import socket
import tempfile
import time
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path
from unittest.mock import patch

from titan.api.base import Command
from titan.api.commands import VERSION, encode_command
from titan.api.jobs import FinishAttempt
from titan.api.pipeline_changes import ApplyPipelineChanges
from titan.api.pipelines import SavePipeline
from titan.api.runs import SubmitRun
from titan.api.schedules import SetSchedule
from titan.api.triggers import SetTriggers
from titan.api.workers import JoinWorker
from titan.fsm.kernel.outcomes import Applied
from titan.ids import JobId, WorkerId, run_id_of
from titan.master import app
from titan.master.config import MasterConfig
from titan.master.wiring import Master
from titan.spec.model import JobSpec, ScheduleSpec

HOME_PAGE = ("activity", "attention", "pauses", "activity/timeline")
OTHER_PAGES = ("pipelines", "schedules", "activity/pipelines", "search/runs", "fleet", "workers")


class Site:
    """Fills a leading master. Things of the same number are in the same namespace."""

    def __init__(self, master: Master, *, namespaces: int) -> None:
        self.master, self.term = master, master.leadership.need()
        self._namespaces = ["", *(f"team{number}" for number in range(1, namespaces))]

    async def commit(self, numbered: Iterable[tuple[int, Command]]) -> None:
        """Commit the commands, a hundred to an entry."""
        rest, names = iter(numbered), self._namespaces
        submit = self.master.proposer.submit_encoded
        while batch := list(islice(rest, 100)):
            answers = [
                submit(encode_command(command), namespace=names[number % len(names)])
                for number, command in batch
            ]
            for settled in await asyncio.gather(*answers):
                assert isinstance(settled.outcome, Applied), settled

    async def add_pipelines(self, numbers: range) -> None:
        """Save pipelines whose daily schedules are half a day away."""
        hour = (time.gmtime().tm_hour + 12) % 24
        await self.commit((n, _pipeline(n)) for n in numbers)
        await self.commit(
            (n, _schedule(n, f"{n // 60 % 60} {n % 60} {hour} * * *")) for n in numbers
        )

    async def add_runs(self, numbers: range, *, sizes: int) -> None:
        """Submit runs of one job each."""

        def run(number: int) -> SubmitRun:
            size = number // 7 % sizes
            asked = {"cpu_milli": 1000 * (1 + size % 3), "memory_mb": 1024 + 14_000 * size // sizes}
            job = JobSpec(id=JobId("a"), shell=b"true", resources=asked)
            return SubmitRun(run=run_id_of(number + 1), name=f"task{number % 3}", jobs=(job,))

        await self.commit((number, run(number)) for number in numbers)

    async def add_workers(self, count: int) -> None:
        """Let workers of three sizes join, and wait until they are full."""
        assert self.term.planner is not None
        for number in range(count):
            self.term.planner.session_up(WorkerId(f"w{number}"))
        await self.commit((0, _worker(number)) for number in range(count))
        await self.planned()

    async def planned(self) -> None:
        """Wait until the planner has placed what it can."""
        planner = self.term.planner
        assert planner is not None
        while planner.is_behind or planner.fleet.freed or not planner.queue.is_settled:
            await asyncio.sleep(0.01)

    async def end_jobs(self, count: int) -> None:
        """End running jobs one at a time."""
        for attempt in list(self.term.state.attempts)[:count]:
            await self.term.propose(FinishAttempt(attempt=attempt, exit_code=0, duration_us=10**8))
            await self.planned()

    async def sync(self, pipelines: int) -> None:
        """Deploy a new commit of the first namespace's pipelines."""
        steps: list[SavePipeline | SetTriggers] = []
        for number in range(0, pipelines, len(self._namespaces)):
            steps += (
                _pipeline(number, description="new"),
                SetTriggers(pipeline=f"p{number}", triggers={}),
            )
        await self.commit([(0, ApplyPipelineChanges(steps=tuple(steps)))])

    async def fire(self, count: int) -> None:
        """Let that many schedules come due in the same second."""
        cron = time.strftime("%S %M %H * * *", time.gmtime(time.time() + 3 + count / 200))
        runs = len(self.term.state.runs) + count
        await self.commit((number, _schedule(number, cron)) for number in range(count))
        while len(self.term.state.runs) < runs:
            await asyncio.sleep(0.1)

    async def get(self, *paths: str) -> None:
        """Request the paths from other threads, whose time does not count."""

        def fetch(path: str) -> None:
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with opener.open(f"http://{self.master.config.http}{path}", timeout=120) as answer:
                answer.read()

        with ThreadPoolExecutor(20) as threads:  # the master needs the loop's own threads
            await asyncio.gather(
                *(asyncio.wrap_future(threads.submit(fetch, path)) for path in paths)
            )


def _pipeline(number: int, *, description: str = "") -> SavePipeline:
    jobs = tuple(JobSpec(id=JobId(f"j{job}"), shell=b"true") for job in range(5))
    return SavePipeline(name=f"p{number}", jobs=jobs, description=description)


def _schedule(number: int, cron: str) -> SetSchedule:
    return SetSchedule(name=f"p{number}", pipeline=f"p{number}", spec=ScheduleSpec(cron=cron))


def _worker(number: int) -> JoinWorker:
    slots = (4, 8, 16)[number % 3]
    return JoinWorker(
        worker=WorkerId(f"w{number}"),
        incarnation=1,
        capabilities=("GENERAL",),
        slots=slots,
        resources={"cpu_milli": slots * 1000, "memory_mb": slots * 4096},
    )


@contextlib.asynccontextmanager
async def open_site(folder: Path, *, namespaces: int) -> AsyncIterator[Site]:
    """Run an empty master on loopback."""
    with (
        socket.create_server(("127.0.0.1", 0)) as wire,
        socket.create_server(("127.0.0.1", 0)) as web,
    ):
        listen, http = (f"127.0.0.1:{port.getsockname()[1]}" for port in (wire, web))
    master = Master(MasterConfig(data_dir=folder, listen=listen, http=http))
    async with contextlib.AsyncExitStack() as stack:
        works = await app._open(master, stack)
        tasks = [asyncio.create_task(work, name=name) for name, work in works.items()]
        stack.push_async_callback(app._cancel, tasks)
        async with asyncio.timeout(60):
            while master.replica.state.version < VERSION:
                await asyncio.sleep(0.02)
        yield Site(master, namespaces=namespaces)


async def report(part: str, work: Awaitable[object]) -> None:
    """Print the CPU time of the event loop during the work, and its longest callback."""
    longest, run = (0.0, ""), asyncio.Handle._run

    def timed(handle: asyncio.Handle) -> None:
        nonlocal longest
        callback, began_s = getattr(handle, "_callback", None), time.thread_time()
        run(handle)
        if (took_s := time.thread_time() - began_s) > longest[0]:
            task = getattr(callback, "__self__", None)
            name = task.get_name() if isinstance(task, asyncio.Task) else ""
            longest = (
                took_s,
                "a request"
                if name.startswith("Task-")
                else name or getattr(callback, "__qualname__", ""),
            )

    began_s = time.thread_time()
    with patch.object(asyncio.Handle, "_run", timed):
        await work
    total_ms = (time.thread_time() - began_s) * 1000
    print(
        f"{part:28}{total_ms:8.0f} ms, longest {longest[0] * 1000:4.0f} ms: {longest[1]}",
        flush=True,
    )


async def measure(folder: Path, *, scale: float, workers: int) -> None:
    """Build the site, and report each part of its load."""

    def scaled(count: int) -> int:
        return max(1, round(count * scale))

    async with open_site(folder, namespaces=scaled(50)) as site:
        await report("saving pipelines", site.add_pipelines(range(scaled(10_000))))
        await report("submitting runs", site.add_runs(range(scaled(100_000)), sizes=scaled(1000)))
        await report("filling workers", site.add_workers(workers or scaled(5000)))
        await report("30 job ends", site.end_jobs(30))
        await report("a sync", site.sync(scaled(10_000)))
        await report("a fifth of the schedules", site.fire(scaled(2000)))
        for path in ("/metrics", *(f"/api/v1/{name}" for name in OTHER_PAGES)):
            await report(path, site.get(path))
        for tabs in (1, 20):
            await report("2 idle seconds", asyncio.sleep(2))
            await report(
                f"Home in {tabs} tabs", site.get(*(f"/api/v1/{name}" for name in HOME_PAGE * tabs))
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0)
    parser.add_argument("--workers", type=int, default=0, help="instead of 5,000 times the scale")
    given = parser.parse_args()
    logging.disable(logging.WARNING)
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(Path(folder), scale=given.scale, workers=given.workers))


if __name__ == "__main__":
    main()
