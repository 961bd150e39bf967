"""A leader keeps no objects of connections, runs, dashboard visits and `exec` sessions that are over."""

import asyncio
import fcntl
import json
import os
import re
import subprocess
import sys
import time
from collections import Counter
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from tests.cluster.cluster import Cluster, wait_until
from titan.cli import local
from titan.sdk import AsyncClient, TitanJob
from titan.security.credentials import Credentials
from titan.security.enrolling import enroll

pytestmark = pytest.mark.cluster
COUNT = 5  # of each kind in a round
GROWTH_MAX = 7  # of one type in two rounds: less than an object for each


async def ask(census, order):
    reader, writer = await asyncio.open_unix_connection("\0" + census)
    writer.write(f"{order}\n".encode())
    found = Counter(json.loads(await reader.read()))
    writer.close()
    await writer.wait_closed()
    return found


async def check_flat(census, churn):
    """`churn` has `COUNT` of something alive while the master freezes its objects, then ends them."""

    async def round_():
        async with churn():
            await ask(census, "freeze")

    async def grown():
        found = await ask(census, "count") - before
        del found["Timer"], found["tuple"]  # timers and log entries are dropped by the thousand
        return {kind: count for kind, count in found.items() if count > GROWTH_MAX}

    await round_()  # fills caches
    for _ in range(
        2
    ):  # a leak recurs; a periodic task that fills a cache at its first turn does not
        before = await ask(census, "count")
        for _ in range(2):
            await round_()
        deadline = time.monotonic() + 10  # the master may not have heard of every end yet
        while (found := await grown()) and time.monotonic() < deadline:
            await asyncio.sleep(0.3)
        if not found:
            break
    assert not found


@asynccontextmanager
async def counted(data, *options, workers):
    cluster, census = (
        Cluster(data, masters=1, workers=workers, slots=COUNT),
        f"census-{os.getpid()}",
    )
    env = {"CENSUS": census, "PYTHONPATH": str(Path(__file__).parents[2])}
    master = cluster.masters[0] = cluster.masters[0].with_options(*options, env=env)
    master.__class__, master.module = local.Member, "tests.cluster.counted_master"
    cluster.processes.start()
    try:
        yield cluster, census
    finally:
        await cluster.stop()


def connections(cluster, *, run=""):
    @asynccontextmanager
    async def churn():
        async with AsyncExitStack() as stack:
            for _ in range(COUNT):
                client = await stack.enter_async_context(AsyncClient(cluster.addresses))
                await client.runs.list(limit=1)
                if run:
                    await anext(await stack.enter_async_context(aclosing(client.runs.watch(run))))
            yield

    return churn


def visits(url, **session):
    @asynccontextmanager
    async def churn():
        async with AsyncExitStack() as stack:
            for _ in range(COUNT):
                browser = await stack.enter_async_context(aiohttp.ClientSession(url, **session))
                for path in ("/", "/api/v1/runs", "/api/v1/runs/r-none"):
                    await (await browser.get(path, ssl=False)).read()
                path = "/api/v1/stream?runs=true&workers=true&cluster=true"
                events = await stack.enter_async_context(browser.get(path, ssl=False))
                assert events.status == 200
                await events.content.readline()
            yield

    return churn


async def test_without_tls(tmp_path):
    async with counted(tmp_path, workers=1) as (cluster, census):
        await cluster.wait_ready(timeout_s=60)
        client = cluster.client
        await client.cluster.retention.set(runs=1)

        @asynccontextmanager
        async def runs():
            async with AsyncClient(cluster.addresses) as own:
                job = TitanJob("a", command="echo out")
                for _ in range(COUNT):
                    await own.runs.submit("short", [job])
                yield
            await wait_until(
                client.runs.list, lambda left: len(left) == 1 and left[0].ended_ms, timeout_s=30
            )

        @asynccontextmanager
        async def sessions():
            async with AsyncClient(cluster.addresses) as own, asyncio.TaskGroup() as group:
                opened.write_text("")
                with lock.open("w") as held:
                    fcntl.flock(held, fcntl.LOCK_EX)
                    for _ in range(COUNT):
                        group.create_task(
                            own.jobs.exec("box", f"echo >> {opened}; flock {lock} true")
                        )
                    await wait_until(started, lambda count: count == COUNT, timeout_s=30)
                    yield

        async def started():
            return len(opened.read_text())

        opened, lock = tmp_path / "opened", tmp_path / "lock"
        await check_flat(census, visits(f"http://{cluster.masters[0].http}"))
        await check_flat(census, runs)
        box = await client.runs.submit("box", [TitanJob("box", command="sleep 600")])
        await check_flat(census, sessions)
        await check_flat(census, connections(cluster, run=str(box)))


async def test_with_tls(tmp_path, monkeypatch):
    async with counted(tmp_path, "--tls", workers=0) as (cluster, census):
        (master,) = cluster.masters

        async def invitations():
            return re.findall(r"--token (\S+)", master.log.read_text())

        *_, token = await wait_until(invitations, lambda found: len(found) == 3, timeout_s=60)
        ann = Credentials(tmp_path / "ann")
        await enroll(ann, token, role="admin", masters=cluster.addresses, name="ann", hosts=())
        monkeypatch.setenv("TITAN_CREDENTIALS", str(ann.folder))
        async with AsyncClient(cluster.addresses) as client:
            token = await client.tokens.create("ann")
        await check_flat(census, connections(cluster))
        headers = {"Authorization": f"Bearer {token}"}
        await check_flat(census, visits(f"https://{master.http}", headers=headers))


FROZEN_CYCLE = """
import asyncio, gc, weakref
from titan.master.process import gc_tuning

async def main():
    gc_tuning.FULL_EVERY_S, gc_tuning.FREEZE_EVERY_S = 0, 0.01
    cycle, asked, may_pause = asyncio.Event(), asyncio.Queue(), iter((0, 0, 60))
    cycle.itself, left = cycle, weakref.ref(cycle)

    def pause_max_s():
        asked.put_nowait(gc.get_freeze_count())
        return next(may_pause, 0)

    task = asyncio.create_task(gc_tuning.keep_garbage_small(pause_max_s=pause_max_s))
    try:
        assert await asked.get() > 0
        del cycle
        await asked.get()
        assert left() is not None
        await asked.get()
        assert left() is None
    finally:
        task.cancel()
        await asyncio.wait([task])

asyncio.run(main())
"""


def test_frozen_cycles_are_collected_once_the_pause_is_affordable():
    """In a process of its own, since it collects and unfreezes everything."""
    subprocess.run([sys.executable, "-c", FROZEN_CYCLE], check=True, timeout=60)


GROWN_FOLLOWER = """
import asyncio, sys, weakref
from titan.master.process import gc_tuning

async def main():
    gc_tuning.FULL_EVERY_S, gc_tuning.FREEZE_EVERY_S = 0, 0.01
    cycle, asked, follows = asyncio.Event(), asyncio.Event(), True
    cycle.itself, left = cycle, weakref.ref(cycle)

    def pause_max_s():
        asked.set()
        return -1

    async def is_collected():
        asked.clear()
        await asked.wait()
        return left() is None

    work = gc_tuning.keep_garbage_small(pause_max_s=pause_max_s, is_follower=lambda: follows)
    task = asyncio.create_task(work)
    await asked.wait()
    del cycle
    assert not await is_collected()
    follows, left().ballast = False, [[] for _ in range(sys.getallocatedblocks())]
    assert not await is_collected()
    follows = True
    assert await is_collected()

asyncio.run(main())
"""


def test_a_follower_takes_a_long_pause_only_once_its_memory_has_grown():
    subprocess.run([sys.executable, "-c", GROWN_FOLLOWER], check=True, timeout=60)
