"""A long queue of detached calls on three masters: `python -m bench.titan.backlog [--calls N]`.

The same measurements run in turns on a cluster without a backlog and on one with it. Simulated workers
answer at once, so the masters are what is measured. The backlog then goes through a snapshot, a leader
kill, a new master, and a backup with its restore, and is counted after each. A wrong count exits with 1.

The backlog is written straight into a snapshot, because submitting a million calls takes a quarter of an
hour. On a busy machine, set TITAN_RTT_BUDGET_MS=200.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import multiprocessing
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from concurrent.futures import ProcessPoolExecutor
from itertools import islice, pairwise
from pathlib import Path
from typing import Final

import msgspec
import psutil
import uvloop

from bench.titan.cluster import BenchCluster
from bench.titan.scale import answering, metric, resident_bytes
from bench.titan.site import open_site
from titan import limits
from titan.api.pauses import PauseStarts
from titan.api.runs import SubmitRun
from titan.cli.local import LocalCluster, Member, quiet_ports
from titan.fsm.rules.retry_policy import encode_spec
from titan.fsm.state.packed import PackedCall, as_run, packed, stripped
from titan.ids import JobId, RunId, new_run_id
from titan.sdk import AsyncClient
from titan.spec.model import Call, JobSpec

TASK: Final = "mail"
PATIENCE_S: Final = 600
IDLE_S: Final = 10
ROUNDS: Final = 15
ROUND_CALLS: Final = limits.UNPACKED_RUNS_MAX * 9 // 10  # A queue of so many is not packed.
ROUND_DONE: Final = ROUND_CALLS * 2 // 3  # The calls of a task start in order.
KNOWN_CALLS: Final = 100_000  # more than all rounds finish
CALLS_PER_ENTRY: Final = 10
LOOK_EVERY_S: Final = 0.2
INDEXING_LOOKS: Final = 300
Figures = dict[str, float]


def call_of(number: int, *, name: str = TASK, priority: int = 0) -> SubmitRun:
    args = msgspec.msgpack.encode(((number, f"user{number}@example.com"), {}))
    spec = JobSpec(id=JobId(name), call=Call("app.tasks", name, args), priority=priority)
    return SubmitRun(run=new_run_id(), name=name, jobs=(spec,), is_detached=True)


async def _fill(folder: Path, calls: int) -> list[RunId]:
    async with open_site(folder, namespaces=1) as site:
        await site.commit([(0, PauseStarts(pipeline=TASK))])
        real = min(calls, 2 * limits.UNPACKED_RUNS_MAX)
        await site.commit((0, call_of(number)) for number in range(real))
        state = site.term.state
        if calls > real:  # Masters rebuild all indexes when they read the snapshot.
            last = packed(next(reversed(state.runs.values())))
            assert last is not None
            run = last.unpack()
            job, at_ms = run.jobs[JobId(TASK)], last.created_ms
            for number in range(real, calls):
                command = call_of(number)
                job.spec, run.revision = encode_spec(command.jobs[0]), number // CALLS_PER_ENTRY
                at_ms = last.created_ms + number // CALLS_PER_ENTRY // 100
                data, seq = last.form.compress(stripped(run, job)), state.next_job_seq
                call = PackedCall(last.form, command.run, at_ms, seq, at_ms, 0, 0, data)
                state.runs[call.id], state.next_job_seq = as_run(call), seq + 1
            state.now_ms = max(state.now_ms, at_ms)
        await site.master.raft.backup(timeout_s=PATIENCE_S)
        return list(islice(state.runs, KNOWN_CALLS))


def fill(folder: Path, calls: int) -> list[RunId]:
    """Leave the data of one master, whose task is paused and has so many calls. Return the first."""
    logging.disable(logging.WARNING)
    return uvloop.run(_fill(folder, calls))


class Queue:
    """A cluster with the task, and the number of calls that it must have."""

    def __init__(self, folder: Path, *, calls: int, first: list[RunId]) -> None:
        self.folder, self.calls, self.first, self.is_exact = folder, calls, first, True
        self.local = LocalCluster(folder, masters=0, workers=0, slots=0, ports=())
        self.cluster = BenchCluster(self.local)
        self.samples, self.term = defaultdict[str, list[float]](list), 0.0

    def start_master(self, data: str, *options: str, addresses: list[str] | None = None) -> Member:
        listen, http = addresses or _new_addresses()
        arguments = [
            "master",
            "--listen",
            listen,
            "--http",
            http,
            "--data",
            str(self.folder / data),
        ]
        member = Member(
            data, [*arguments, *options], log=self.folder / f"{data}.log", address=listen
        )
        member.http = http
        member.start()
        self.local.masters.append(member)
        self.local.addresses += (listen,)
        return member

    def client(self) -> AsyncClient:
        return AsyncClient(self.local.addresses, deadline=PATIENCE_S)

    async def add_master(self) -> None:
        leader = await self.cluster.leader(timeout_s=PATIENCE_S)
        new = self.start_master(f"master-{len(self.local.masters)}", "--join", leader)
        async with (
            AsyncClient([leader], deadline=PATIENCE_S) as client,
            asyncio.timeout(PATIENCE_S),
        ):
            while (new.address, "follower") not in (
                (one.address, one.role) for one in (await client.cluster.status()).masters
            ):
                assert new.is_alive, new.last_words()
                await asyncio.sleep(0.2)

    async def leader_cpu_s(self) -> float:
        leader = self.cluster.master(await self.cluster.leader())
        return float(sum(psutil.Process(leader.pid).cpu_times()[:2]))

    async def gauge(self, name: str) -> float:
        return max(await asyncio.to_thread(metric, self.cluster, name))

    @contextlib.asynccontextmanager
    async def counted_after(self, event: str) -> AsyncIterator[None]:
        began_s = time.perf_counter()
        yield
        async with self.client() as client:
            for _ in range(INDEXING_LOOKS):  # A master counts archived calls as it indexes them.
                task = await client.tasks.get(TASK)
                if (total := task.waiting + task.running + task.completed) >= self.calls:
                    break
                await asyncio.sleep(LOOK_EVERY_S)
        took_s = time.perf_counter() - began_s
        self.is_exact &= total == self.calls
        verdict = "exact" if total == self.calls else f"WRONG: {self.calls:,} were submitted"
        counts = f"{task.waiting:,} waiting + {task.running + task.completed:,} done"
        print(f"{event:26}{took_s:6.1f} s  {counts}, {verdict}", flush=True)

    async def restore(self, source: Path, *, data: str) -> None:
        addresses, target = _new_addresses(), str(self.folder / data)
        await _titan("cluster", "restore", str(source), "--data", target, "--listen", addresses[0])
        self.start_master(data, addresses=addresses)

    async def start(self) -> None:
        # This drops the log, which lacks the backlog, so that new masters get the snapshot.
        await self.restore(self.folder / "master", data="master-0")
        await self.add_master()
        await self.add_master()
        async with self.client() as client:
            await client.tasks.get(TASK)
        self.term = await self.gauge("titan_raft_term")  # Every master now counts calls by task.

    async def measure_idle(self) -> None:
        await asyncio.sleep(2)
        began_s, cpu_s = time.perf_counter(), await self.leader_cpu_s()
        await asyncio.sleep(IDLE_S)
        idle = (await self.leader_cpu_s() - cpu_s) / (time.perf_counter() - began_s)
        self.samples["idle leader, % of a core"].append(100 * idle)
        memory = max(resident_bytes(one.pid) for one in self.local.masters)
        self.samples["largest master, MB"].append(memory / 1e6)

    async def measure_round(self, client: AsyncClient) -> None:
        self.samples["urgent call, queue paused, ms"].append(await _urgent_ms(client))
        async with self._draining(client) as calls:
            began_s, cpu_s = time.perf_counter(), await self.leader_cpu_s()
            await client.runs.wait(calls[ROUND_DONE], timeout=PATIENCE_S)
            self.samples["calls a second"].append(ROUND_DONE / (time.perf_counter() - began_s))
            each_ms = 1000 * (await self.leader_cpu_s() - cpu_s) / ROUND_DONE
            self.samples["leader's CPU for each, ms"].append(each_ms)
        async with self._draining(client) as calls:
            await client.runs.wait(calls[ROUND_DONE // 4], timeout=PATIENCE_S)
            self.samples["urgent call, queue draining, ms"].append(await _urgent_ms(client))

    @contextlib.asynccontextmanager
    async def _draining(self, client: AsyncClient) -> AsyncIterator[list[RunId]]:
        """Resume the task with at least `ROUND_CALLS` waiting calls, and yield them in their order."""
        before = await client.tasks.get(TASK)
        more = range(self.calls, self.calls + max(0, ROUND_CALLS - before.waiting))
        commands = list(map(call_of, more))
        await asyncio.gather(*map(client._session.write, commands))
        self.calls += len(commands)
        self.first += [command.run for command in commands]
        await client._session.write(PauseStarts(pipeline=TASK, is_paused=False))
        yield self.first[before.completed :]
        await client._session.write(PauseStarts(pipeline=TASK))
        while (await client.tasks.get(TASK)).running:
            await asyncio.sleep(LOOK_EVERY_S)

    async def figures(self) -> Figures:
        return {name: statistics.median(values) for name, values in self.samples.items()} | {
            "longest recent turn, ms": await self.gauge("titan_loop_busy_recent_max_ms"),
            "elections": await self.gauge("titan_raft_term") - self.term,
        }

    async def select(self) -> None:
        """Preview the cancellation of all calls, with a client's usual deadline for each request."""
        times = [time.perf_counter()]
        async with AsyncClient(self.local.addresses) as client:
            found = await client.runs.repair(
                task=TASK,
                action="cancel",
                dry_run=True,
                on_progress=lambda _: times.append(time.perf_counter()),
            )
        self.is_exact &= found.count("runs") == self.calls
        longest_s = max(after - before for before, after in pairwise(times))
        print(
            f"selected {found.count('runs'):,} of {self.calls:,} calls in {times[-1] - times[0]:.1f} s; "
            f"at most {longest_s:.2f} s without progress"
        )

    async def survive(self) -> None:
        async with self.counted_after("a snapshot"):
            await self.cluster.take_snapshot()
        async with self.counted_after("a leader kill"):
            killed = self.cluster.master(await self.cluster.leader())
            killed.kill()
            await self.cluster.leader(unlike=killed.address, timeout_s=PATIENCE_S)
        async with self.counted_after("a new master"):
            await self.add_master()
        place, masters = str(self.folder / "backups"), ",".join(self.local.addresses)
        async with self.counted_after("a backup"):
            await _titan("cluster", "backups", "create", "--to", place, "--masters", masters)
        async with self.counted_after("its restore"):
            await asyncio.to_thread(self.local.stop)
            self.local.masters, self.local.addresses = [], ()
            await self.restore(Path(place), data="restored")


def _new_addresses() -> list[str]:
    return [f"127.0.0.1:{port}" for port in quiet_ports(1)[0]]


async def _titan(*arguments: str) -> None:
    command = sys.executable, "-m", "titan.cli.main", *arguments
    await asyncio.to_thread(subprocess.run, command, check=True, stdout=subprocess.DEVNULL)


async def _urgent_ms(client: AsyncClient) -> float:
    """Return the time from the submission of a call with a high priority until its end."""
    began_s, command = time.perf_counter(), call_of(0, name="urgent", priority=10)
    await client._session.write(command)
    assert await client.runs.wait(command.run, timeout=PATIENCE_S) == "COMPLETED"
    return 1000 * (time.perf_counter() - began_s)


@contextlib.asynccontextmanager
async def queue_of(calls: int) -> AsyncIterator[Queue]:
    with tempfile.TemporaryDirectory(prefix="titan-bench-") as folder:
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            first = await asyncio.wrap_future(pool.submit(fill, Path(folder), calls))
        queue = Queue(Path(folder), calls=calls, first=first)
        try:
            yield queue
        except BaseException:
            for member in queue.local.masters:
                print(f"--- {member.name}\n{member.last_words()}", file=sys.stderr)
            raise
        finally:
            await asyncio.to_thread(queue.local.stop)


async def measure_in_turns(*queues: Queue) -> list[Figures]:
    async with contextlib.AsyncExitStack() as stack:
        clients = {}
        for queue in queues:
            await queue.start()
            await queue.measure_idle()
            clients[queue] = await stack.enter_async_context(queue.client())
            await stack.enter_async_context(answering(queue.local.addresses, count=4))
        for number in range(ROUNDS):
            for queue in queues[:: -1 if number % 2 else 1]:
                await queue.measure_round(clients[queue])
        return [await queue.figures() for queue in queues]


async def compare(calls: int) -> bool:
    async with queue_of(calls) as queue:
        async with queue_of(1) as empty:
            short, long = await measure_in_turns(empty, queue)
        print(f"{'':32}{'no backlog':>12}{calls:>12,}{'ratio':>8}")
        for name, value in short.items():
            ratio = f"{long[name] / value:.2f}" if value else ""
            print(f"{name:32}{value:12.2f}{long[name]:12.2f}{ratio:>8}")
        grown = 1e6 * (long["largest master, MB"] - short["largest master, MB"])
        print(f"memory for each waiting call: {grown / calls:.0f} bytes", flush=True)
        await queue.survive()
        return queue.is_exact


async def select(calls: int) -> bool:
    async with queue_of(calls) as queue:
        await queue.start()
        await queue.select()
        return queue.is_exact


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=1_000_000)
    parser.add_argument("--select", action="store_true", help="only preview a repair of all calls")
    asked = parser.parse_args()
    sys.exit(not uvloop.run((select if asked.select else compare)(asked.calls)))


if __name__ == "__main__":
    main()
