"""Keyed calls beside a long history: `python -m bench.titan.keyed_calls [--history N ...] [--seconds S]`.

Each history has successful detached calls of thirty tasks with short arguments. The last 20,000 go through
the state machine, and earlier ones are copies of a segment with other IDs and times.

One master starts from a new copy of each history in turn, and takes calls with idempotency keys at 230 a
second, which is 20 million a day. A simulated worker answers at once. A line for each period shows the
master's CPU time per call, which includes archiving and indexing, and its resident memory.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import statistics
import tempfile
import time
from pathlib import Path
from typing import Final

import psutil
import uvloop
from msgspec.structs import replace

from bench.titan.backlog import call_of
from bench.titan.cluster import has_workers
from bench.titan.history import MASTER, WORKER, History, Past, cpu_s, idle, made, serving
from bench.titan.scale import answering, resident_bytes
from bench.titan.segment_copies import Original, earlier
from titan import limits
from titan.api.jobs import AssignAttempt, FinishAttempt
from titan.api.runs import SubmitRun
from titan.fsm.files import blob_refs
from titan.ids import run_id_of
from titan.sdk import AsyncClient

PER_S: Final = 230
TASKS: Final = 30
APPLIED_CALLS: Final = 20_000
PERIODS: Final = 6
PATIENCE_S: Final = 3600


class PastCalls(Past):
    """A history of calls without keys, which came at the same rate."""

    def span_ms(self, runs: int, *, days: int) -> int:
        return runs * 1000 // PER_S

    def _live_through(self, runs: int, *, days: int) -> None:
        size = limits.HISTORY_SEGMENT_RUNS
        count = max(0, runs - APPLIED_CALLS) // size
        super()._live_through(runs - count * size, days=days)
        if count:
            self._prepend_copies(count, each_ms=self.span_ms(size, days=days))

    def _prepend_copies(self, count: int, *, each_ms: int) -> None:
        state, copies = self._replica.state, {}
        first = next(iter(state.segments.values()))
        original = Original(self._path(first.digest).read_bytes())
        for by_ms in range(count * each_ms, 0, -each_ms):
            publish = self._stored(original.copy(self._rng, earlier_ms=by_ms))
            self._apply([publish])
            copy = copies[publish.digest] = earlier(first, digest=publish.digest, by_ms=by_ms)
            blob_refs.hold(state, blob_refs.of_segment(copy))
        state.segments = copies | state.segments

    def _run(self, n: int, *, name: str, day: str) -> None:
        rng, attempt = self._rng, self._replica.state.next_attempt
        call = replace(_call(n), run=run_id_of(rng.getrandbits(100)), owner="shop")
        self._apply([call, AssignAttempt(run=call.run, job=call.jobs[0].id, worker=WORKER)])
        took_us = rng.randrange(10**3, 10**5)
        self._now_ms += rng.randrange(1000 // PER_S)
        used = {"duration_us": took_us, "cpu_us": rng.randrange(took_us), "memory_mb": 60}
        self._apply([FinishAttempt(attempt=attempt, exit_code=0, output=b"\xc0", **used)])


def _call(number: int) -> SubmitRun:
    return call_of(number, name=f"send_mail_{number % TASKS}")


async def _keyed(client: AsyncClient, number: int) -> None:
    """Send what the SDK sends for a call with a key: an ID that may be old, and a read of its run."""
    call = replace(_call(number), run=run_id_of(int.from_bytes(os.urandom(12))))
    await client._session.write(call)
    await client.runs.get(call.run)


async def _load(client: AsyncClient, *, seconds: float) -> int:
    began_s, count = time.perf_counter(), int(seconds * PER_S)
    async with asyncio.TaskGroup() as calls:
        for number in range(count):
            await asyncio.sleep(began_s + number / PER_S - time.perf_counter())
            calls.create_task(_keyed(client, number))
    return count


async def measure(folder: Path, history: History, *, seconds: float) -> list[float]:
    """Return the master's CPU time per call in each period, in milliseconds."""
    async with (
        serving(folder, history.ports) as (local, _),
        AsyncClient(local.addresses, deadline=PATIENCE_S) as client,
        answering(local.addresses, count=1),
    ):
        await has_workers(client, timeout_s=PATIENCE_S)
        master, each_ms = psutil.Process(local.masters[0].pid), []
        await idle(master)
        for _ in range(PERIODS):
            began_s, used_s = time.perf_counter(), cpu_s(master)
            count = await _load(client, seconds=seconds / PERIODS)
            each_ms.append(1000 * (cpu_s(master) - used_s) / count)
            rate, memory_mb = (
                count / (time.perf_counter() - began_s),
                resident_bytes(master.pid) / 1e6,
            )
            print(f"  {rate:4.0f} calls/s {each_ms[-1]:6.2f} ms {memory_mb:6.0f} MB", flush=True)
    return each_ms


async def compare(root: Path, sizes: list[int], *, seconds: float, rounds: int) -> None:
    histories = {n: await made(root / f"{n}-calls", runs=n, days=1, kind=PastCalls) for n in sizes}
    samples: dict[int, list[float]] = {size: [] for size in sizes}
    for number in range(rounds):
        for size in sizes[:: -1 if number % 2 else 1]:
            print(f"beside {size:,} calls:", flush=True)
            with tempfile.TemporaryDirectory(prefix="copy-", dir=root) as copy:
                shutil.copytree(root / f"{size}-calls" / MASTER, Path(copy) / MASTER)
                os.sync()
                samples[size] += await measure(Path(copy), histories[size], seconds=seconds)
    for size, history in histories.items():
        segments, index = (history.figures[f"{part}, B per job"] for part in ("segments", "index"))
        print(f"{size:,} calls: {segments:.0f} bytes each in segments and {index:.0f} in the index")
        if samples[size]:
            print(f"  median CPU time per keyed call: {statistics.median(samples[size]):.2f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--history", type=int, nargs="+", default=[500_000, 5_000_000])
    parser.add_argument("--seconds", type=float, default=3600, help="beside each history")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--keep", type=Path, help="a folder for the histories, to use them again")
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="titan-bench-") as scratch:
        root = asked.keep or Path(scratch)
        uvloop.run(compare(root, asked.history, seconds=asked.seconds, rounds=asked.rounds))


if __name__ == "__main__":
    main()
