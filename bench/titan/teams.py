"""Fair shares and concurrency keys on a cluster of real processes whose leader is killed again and again.

    python -m bench.titan.teams shares --minutes 10
    python -m bench.titan.teams keys --runs 10000 --customers 500

Jobs sleep. Figures come from the times at which the log has assigned and ended each attempt. The exit code
is 1 when a team is off its share by more than `TOLERANCE`, or a limit was passed.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import random
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Final

import uvloop

from bench.titan.cluster import BenchCluster, bench_cluster, has_workers
from titan.sdk import AsyncClient, TitanJob

Span = tuple[int, int]  # of an attempt, in ms

WORKERS: Final = 2
SLOTS: Final = 14  # of each
TOLERANCE: Final = 0.02  # of all slot time
TEAMS: Final = {  # share, and the seconds that its jobs take
    "long": (1, (10.0, 20.0, 30.0)),
    "short": (2, (0.2, 0.5, 1.0)),
    "mixed": (4, (0.2, 1.0, 2.0, 20.0)),
}
AT_ONCE: Final = 50  # requests
PATIENCE_S: Final = 120.0  # of a request


@contextlib.asynccontextmanager
async def leader_kills(cluster: BenchCluster, *, every_s: float) -> AsyncIterator[list[str]]:
    """Kill the leader and start it again, so often; yields those killed so far."""
    killed: list[str] = []

    async def kill() -> None:
        while True:
            await asyncio.sleep(every_s)
            leader = await cluster.leader(timeout_s=PATIENCE_S)
            cluster.master(leader).kill()
            killed.append(leader)
            await cluster.leader(unlike=leader, timeout_s=PATIENCE_S)
            cluster.master(leader).start()

    async with asyncio.TaskGroup() as tasks:
        killing = tasks.create_task(kill(), name="leader kills")
        yield killed
        killing.cancel()


async def spans_of(client: AsyncClient, runs: Sequence[object]) -> list[Span]:
    """Every attempt of the runs that has ended."""
    listed = await asyncio.gather(*map(client.jobs.list, runs))
    return [
        (one.assigned_ms, one.ended_ms) for jobs in listed for job in jobs for one in job.history
    ]


def most_at_once(spans: Iterable[Span]) -> int:
    """One that ends in the entry in which another begins is not beside it."""
    steps = sorted(step for begin, end in spans for step in ((begin, 1), (end, -1)))
    return max(itertools.accumulate(change for _, change in steps))


def slot_seconds(spans: Iterable[Span], begin_ms: int, end_ms: int) -> float:
    """Between two moments."""
    return sum(max(0, min(end, end_ms) - max(begin, begin_ms)) for begin, end in spans) / 1000


# --- shares -----------------------------------------------------------------------------------------


def backlog(lengths_s: Sequence[float], *, seconds: float) -> list[TitanJob]:
    """Enough to fill the whole cluster for so long."""
    count = int(seconds * WORKERS * SLOTS * len(lengths_s) / sum(lengths_s)) + WORKERS * SLOTS
    drawn = random.Random(0).choices(lengths_s, k=count)
    return [TitanJob(f"j{n}", command=["sleep", length]) for n, length in enumerate(drawn)]


async def shares(cluster: BenchCluster, admin: AsyncClient, given: argparse.Namespace) -> bool:
    """Three teams that all want more than there is."""
    async with contextlib.AsyncExitStack() as stack:
        await admin.runs.pause(all=True)
        runs = {}
        for team, (share, lengths_s) in TEAMS.items():
            await admin.namespaces.set(team, share=share)
            client = AsyncClient(cluster.addresses, namespace=team, deadline=PATIENCE_S)
            await stack.enter_async_context(client)
            jobs = backlog(lengths_s, seconds=given.minutes * 60)
            runs[team] = client, await client.runs.submit(team, jobs)
        await admin.runs.resume(all=True)
        begin_ms = time.time_ns() // 1_000_000
        async with leader_kills(cluster, every_s=given.kill_every) as killed:
            await asyncio.sleep(given.minutes * 60)
        spans = {}
        for team, (client, run) in runs.items():
            await run.cancel()
            await run.wait(PATIENCE_S)
            spans[team] = await spans_of(client, [run])
    print(f"{given.minutes} minutes, {WORKERS * SLOTS} slots, {len(killed)} leaders killed\n")
    return report_shares(spans, range(begin_ms, begin_ms + given.minutes * 60_000, 60_000))


def report_shares(spans: dict[str, list[Span]], minutes_ms: range) -> bool:
    """Print what each team got beside what it should have; whether that is close enough."""
    got = {
        team: [slot_seconds(spans[team], at, at + 60_000) for at in minutes_ms] for team in TEAMS
    }
    totals = [sum(minute) for minute in zip(*got.values(), strict=True)]
    print("| team | jobs take | share | slot seconds | got | should get | in single minutes |")
    print("|---|---|---|---|---|---|---|")
    worst = 0.0
    for team, (share, lengths_s) in TEAMS.items():
        part, due = sum(got[team]) / sum(totals), share / sum(one for one, _ in TEAMS.values())
        parts = [mine / total for mine, total in zip(got[team], totals, strict=True)]
        worst = max(worst, abs(part - due))
        print(
            f"| {team} | {min(lengths_s):g} to {max(lengths_s):g} s | {share} | {sum(got[team]):,.0f} "
            f"| {part:.1%} | {due:.1%} | {min(parts):.1%} to {max(parts):.1%} |"
        )
    print(
        f"\nslots were taken {sum(totals) / (60 * len(totals) * WORKERS * SLOTS):.1%} of the time"
    )
    return worst <= TOLERANCE


# --- keys -------------------------------------------------------------------------------------------


async def submit_all(client: AsyncClient, customers: Sequence[str]) -> dict[str, list[object]]:
    """A run for each in turn; answers them by customer."""
    runs: dict[str, list[object]] = {}
    for first in range(0, len(customers), AT_ONCE):
        some = customers[first : first + AT_ONCE]
        asked = (client.pipelines.run("sync", parameters={"customer": one}) for one in some)
        for customer, run in zip(some, await asyncio.gather(*asked), strict=True):
            runs.setdefault(customer, []).append(run)
    return runs


async def keys(cluster: BenchCluster, client: AsyncClient, given: argparse.Namespace) -> bool:
    """The runs of a customer come in a burst. A job fails unless it can lock its customer's file."""
    customers = [f"c{n * given.customers // given.runs}" for n in range(given.runs)]
    await client.cluster.retention.set(runs=given.runs)
    began_s = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="titan-keys-") as folder:
        key = "${{ params.customer }}"
        job = TitanJob("sync", command=["flock", "-n", f"{folder}/{key}", "sleep", 0.3], retries=0)
        await client.pipelines.set("sync", [job], parameters={"customer": ""}, concurrency=key)
        async with leader_kills(cluster, every_s=given.kill_every) as killed:
            runs = await submit_all(client, customers)
            async with asyncio.timeout(PATIENCE_S + given.runs):
                while (await client.namespaces.limits()).keys:
                    await asyncio.sleep(2)
    took_s = time.monotonic() - began_s
    spans = [await spans_of(client, own) for own in runs.values()]
    completed = len(await client.runs.list(given.runs, state="COMPLETED"))
    most = max(map(most_at_once, spans))
    print(
        f"{given.runs:,} runs of {len(runs)} customers in {took_s:.0f} s, {len(killed)} leaders killed"
    )
    print(f"attempts: {sum(map(len, spans)):,}; runs that got their file lock: {completed:,}")
    print(f"most at once: {most} of one customer, {most_at_once(itertools.chain(*spans))} of all")
    return most == 1 and completed == given.runs


async def trial(given: argparse.Namespace) -> bool:
    async with (
        bench_cluster(workers=WORKERS, slots=SLOTS) as cluster,
        AsyncClient(cluster.addresses, deadline=PATIENCE_S) as client,
    ):
        await has_workers(client, count=WORKERS, timeout_s=PATIENCE_S)
        return await (shares if given.trial == "shares" else keys)(cluster, client, given)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("trial", choices=("shares", "keys"))
    parser.add_argument("--minutes", type=int, default=10)
    parser.add_argument("--runs", type=int, default=10_000)
    parser.add_argument("--customers", type=int, default=500)
    parser.add_argument("--kill-every", type=float, default=45, metavar="SECONDS")
    sys.exit(0 if uvloop.run(trial(parser.parse_args())) else 1)


if __name__ == "__main__":
    main()
