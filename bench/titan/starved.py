"""S4: busy workers reconnect to a master with a tenth of a core: `python -m bench.titan.starved`.

Every simulated worker holds a job. The only master is killed and restarted, and then runs for 10 ms of
CPU time in every 100 ms. Exits with 1 if a worker is not admitted or a job is started again.
"""

from __future__ import annotations

import asyncio
import gc
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from os import kill
from pathlib import Path

import click
import uvloop

from bench.titan.answering import AnsweringWorker
from bench.titan.cluster import BenchCluster, bench_cluster, own_tls
from titan.common.polling import Poll
from titan.exec.config import WorkerConfig
from titan.exec.leader.session import LeaderSession
from titan.master.process.gc_tuning import THRESHOLDS
from titan.sdk import AsyncClient, TitanJob
from titan.wire.messages import ROLE_WORKER, Hello
from titan.wire.room import make_room

PERIOD_S = 0.1
PATIENCE_S = 180
IDLE_S = 10


class HoldingWorker(AnsweringWorker):
    """A worker whose jobs never end."""

    def __init__(self, masters: tuple[str, ...], *, config: WorkerConfig, number: int) -> None:
        super().__init__(masters, slots=1, number=number, holds=True)
        hello = Hello(role=ROLE_WORKER, id=self._id, incarnation=1)
        self.session = LeaderSession(config, hello=hello)

    @property
    def starts(self) -> int:
        """The number of attempts that it was ordered to run."""
        return len(self._told)


def registered(workers: list[HoldingWorker]) -> int:
    """Count the workers that have a session now."""
    return sum(worker.session.is_registered for worker in workers)


def cpu_s(pid: int) -> float:
    """Read Linux's CPU clock of a process, which is finer than its accounted times."""
    return time.clock_gettime((~pid << 3) | 2)


@contextmanager
def throttled(pid: int, *, share: float) -> Iterator[None]:
    """Stop the process whenever it has used up its share of a period, as a CPU quota does."""
    is_over = threading.Event()

    def throttle() -> None:
        while not is_over.is_set():
            began_s, before_s = time.monotonic(), cpu_s(pid)
            while (left_s := before_s + share * PERIOD_S - cpu_s(pid)) > 0:
                if is_over.wait(left_s + 0.001):
                    return
            kill(pid, signal.SIGSTOP)
            is_over.wait(began_s + (cpu_s(pid) - before_s) / share - time.monotonic())
            kill(pid, signal.SIGCONT)

    thread = threading.Thread(target=throttle, name="throttle")
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


async def until(condition: Callable[[], object]) -> bool:
    """Wait for a condition, and return whether it held in time."""
    return await Poll(0.2, timeout_s=PATIENCE_S).until(condition)


async def report_idle(pid: int, *, what: str) -> None:
    """Print the master's share of a core (S6), once its start has settled."""
    await asyncio.sleep(IDLE_S / 2)
    before_s = cpu_s(pid)
    await asyncio.sleep(IDLE_S)
    click.echo(f"{what}: {(cpu_s(pid) - before_s) / IDLE_S:.1%} of a core")


async def starve(cluster: BenchCluster, workers: list[HoldingWorker], *, share: float) -> bool:
    """Restart the master under its quota, and return whether no worker or job came to harm."""
    master, count = cluster.local.masters[0], len(workers)
    async with AsyncClient(cluster.addresses, deadline=PATIENCE_S) as client:
        jobs = [TitanJob(f"j{number}", command="true") for number in range(count)]
        await client.runs.submit("held", jobs, project=False)
        if not await until(lambda: sum(worker.starts for worker in workers) >= count):
            raise click.ClickException("the jobs did not start")
        master.kill()
        master.start()
        await until(lambda: not any(worker.session.is_registered for worker in workers))
        await Poll(0.01, timeout_s=PATIENCE_S).until(
            lambda: any(worker.session.is_registered for worker in workers)
        )
        began_s, before_s = time.monotonic(), cpu_s(master.pid)
        with throttled(master.pid, share=share):
            poll = Poll(2, timeout_s=PATIENCE_S)
            while (admitted := registered(workers)) < count and await poll.again():
                click.echo(f"{admitted} ", nl=False, err=True)
            took_s, used_s = time.monotonic() - began_s, cpu_s(master.pid) - before_s
            await asyncio.sleep(IDLE_S / 2)
        causes = [item.cause for item in (await client.get_attention()).items]
    repeated = sum(worker.starts for worker in workers) - count
    click.echo(
        f"\n{admitted} of {count} admitted in {took_s:.0f} s with {used_s:.1f} s of CPU time"
    )
    click.echo(f"{repeated} jobs started again; attention: {causes[:3]}")
    return admitted == count and not repeated


async def measure(*, count: int, share: float, tls: bool, idle: bool) -> bool:
    """Start a master and its workers, and take one of the two measurements."""
    async with bench_cluster(masters=1, workers=0, is_safe=tls) as cluster:
        masters, pid = cluster.addresses, cluster.local.masters[0].pid
        if idle:
            await report_idle(pid, what="no workers")
        context = own_tls() if tls else None
        config = WorkerConfig(masters=masters, data_dir=Path(), tls=context, advertise="127.0.0.1")
        workers = [HoldingWorker(masters, config=config, number=n) for n in range(count)]
        tasks = []
        try:
            for worker in workers:
                tasks.append(asyncio.create_task(worker.session.run(worker)))
                await asyncio.sleep(0.005)  # Real workers do not send their heartbeats together.
                await until(lambda: workers[max(0, len(tasks) - 50)].session.presence.registrations)
            is_whole = await until(lambda: all(worker.session.is_registered for worker in workers))
            if idle:
                await report_idle(pid, what=f"{count} idle workers")
            return is_whole and (idle or await starve(cluster, workers, share=share))
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@click.command(help=__doc__)
@click.option("--workers", "count", default=1000, show_default=True)
@click.option("--share", default=0.1, show_default=True, help="The master's share of a core.")
@click.option("--tls", is_flag=True)
@click.option("--idle", is_flag=True, help="Measure an idle master and idle workers instead (S6).")
def main(*, count: int, share: float, tls: bool, idle: bool) -> None:
    make_room()
    gc.set_threshold(*THRESHOLDS)
    sys.exit(not uvloop.run(measure(count=count, share=share, tls=tls, idle=idle)))


if __name__ == "__main__":
    main()
