"""Real deadlocks over keys, locks and waits: alerted, then broken, all in one cluster."""

import asyncio

import pytest

from tests.cluster.cluster import Cluster, running, titan
from tests.cluster.receiver import receiving
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

LOCKS = """
import sys
from titan.sdk import current
client, (first, second, timeout) = current().client, sys.argv[1:]
with client.locks.hold(first, ttl=9):
    client.store.set(first, "held")
    client.store.wait(second)
    with client.locks.hold(second, ttl=9, timeout=int(timeout) or None):
        pass
"""

# The child needs a lock that a thread of the waiting parent holds. The thread can release it.
THREAD = """
import sys, threading
from titan.sdk import TitanJob, current
client, held = current().client, threading.Event()
def hold():
    with client.locks.hold("t", ttl=3):
        held.set()
        released.wait()
if sys.argv[1:]:
    with client.locks.hold("t"):
        sys.exit()
released = threading.Event()
threading.Thread(target=hold).start()
held.wait()
child = TitanJob("child", script_content=open(__file__).read(), args=["child"])
client.runs.submit("child", [child]).wait()
"""


def crossed(one: str, other: str, *, timeout_s: int) -> list[TitanJob]:
    return [
        TitanJob(first, script_content=LOCKS, args=[first, second, str(timeout_s)], retries=0)
        for first, second in ((one, other), (other, one))
    ]


async def test_only_deadlocks_without_a_timeout_are_broken(tmp_path):
    made = Cluster(tmp_path / "cluster", masters=1, workers=1, slots=6)
    async with receiving() as hook, running(made, has_failed=lambda: True) as cluster:
        client = cluster.client
        await client.channels.set("ops", hook.url)
        timed = await client.runs.submit("timed", crossed("x", "y", timeout_s=170))
        endless = await client.runs.submit("endless", crossed("a", "b", timeout_s=0))
        threaded = await client.runs.submit("threaded", [TitanJob("parent", script_content=THREAD)])
        first = TitanJob("first", command="true")
        load = TitanJob("load", command="true", depends_on=["first"], concurrency="customers")
        await client.runs.pause(pipeline="keys")
        older = await client.runs.submit("keys", [first, load], concurrency="orders")
        load = TitanJob("load", command="true", concurrency="orders")
        younger = await client.runs.submit("keys", [load], concurrency="customers")
        await client.runs.resume(pipeline="keys")

        states = await asyncio.gather(*(run.wait(120) for run in (endless, older, younger)))
        assert states == ["FAILED", "COMPLETED", "FAILED"]
        jobs = await cluster.jobs(str(endless))
        assert (jobs["a"].state, jobs["b"].reason) == (
            "COMPLETED",
            "deadlock: 'b' waits for lock 'a' held by 'a', which waits for lock 'b' held by 'b'",
        )
        found = await cluster.wait_until(
            client.runs.deadlocks, lambda found: len(found) == 2, timeout_s=60
        )
        left, behind_thread = sorted(found, key=lambda one: one.run != str(timed))
        assert (left.run, left.may_time_out) == (str(timed), True)
        assert str(threaded) in behind_thread.text
        assert behind_thread.may_time_out
        assert (await client.jobs.why(timed, "x")).text == left.text
        masters = ("--masters", cluster.masters[0].address)
        for command in (("status", str(timed)), ("doctor",)):
            assert left.text in (await titan(*command, *masters))[1]

        async def alerted() -> set[str]:
            return {one["run"] for one in hook.got if one["kind"] == "deadlock"}

        everyone = {str(run) for run in (timed, endless, younger, behind_thread.run)}
        await cluster.wait_until(alerted, everyone.__eq__, timeout_s=60)
        assert left.text.removeprefix("deadlock: ") in (await titan("status", *masters))[1]
