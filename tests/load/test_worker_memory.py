"""A worker and its function process keep nothing of past runs, calls, sessions, services and leaders.

`python -m chaos soak` measures the resident size of the warden and the proxy.
"""

import asyncio
import gc
import os
import sys
import time
from itertools import count
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, wait_until
from tests.cluster.test_flat_memory import GROWTH_MAX, ask
from titan.cli import local
from titan.sdk import TitanJob, task
from titan.wire.messages import LeaderNamed, TransferLeadership

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]
COUNT = GROWTH_MAX + 3  # so that one object for each shows
BOUNDED = {  # by `titan.limits`, far above what a test reaches
    "LogStore._folders",
    "LogStore._silent",
    "WorkerCore._remembered",
}
SERVER = """
import os, socket
with socket.create_server(("", int(os.environ["TITAN_PORT"]))) as server:
    while True:
        server.accept()[0].close()
"""
VISIT = ["bash", "-ec", "at=${TITAN_SERVICE_WEB#*//}; mapfile < /dev/tcp/${at/://}"]


async def test_a_worker_keeps_nothing_of_what_is_over(tmp_path):
    cluster, census = Cluster(tmp_path, masters=2, workers=1, slots=2), f"worker-{os.getpid()}"
    env = {"CENSUS": census, "PYTHONPATH": str(Path(__file__).parents[2])}
    worker = cluster.workers[0] = cluster.workers[0].with_options("--keep-logs", "1", env=env)
    worker.__class__, worker.module = local.Member, "tests.load.counted_worker"
    client, numbers, in_process, leaks = cluster.client, count(), [], {}

    @task(serializer="cloudpickle")
    def live_objects():
        gc.collect()
        return os.getpid(), len(gc.get_objects())

    async def run():
        jobs = [
            TitanJob("says", command=f"echo {next(numbers)}"),
            TitanJob("silent", command="true"),
        ]
        assert await (await client.runs.submit("short", jobs)).wait(60) == "COMPLETED"

    async def call():
        in_process.append(await (await client.submit(live_objects)).result(timeout=60))

    async def service_with_a_session():
        web = TitanJob("web", command=[sys.executable, "-Sc", SERVER], type="SERVICE")
        user = TitanJob("user", command="sleep 600", uses=["web"], depends_on=["web"])
        held = await client.runs.submit("service", [web, user])
        await wait_until(
            lambda: client.jobs.get("user", run=held),
            lambda job: job.state == "RUNNING",
            timeout_s=60,
        )
        assert (await client.jobs.exec("user", VISIT, held)).exit_code == 0
        await held.cancel()

    async def failover():
        await client._session.ask(TransferLeadership(address=""), LeaderNamed)
        await run()

    async def grown():
        found = await ask(census, "count") - before
        return {kind: n for kind, n in found.items() if n > GROWTH_MAX and kind not in BOUNDED}

    cluster.processes.start()
    try:
        await cluster.wait_ready(timeout_s=120)
        for churn in (run, call, service_with_a_session, failover):
            for _ in range(2):  # fills caches
                await churn()
            before = await ask(census, "count")
            for _ in range(COUNT):
                await churn()
            deadline = time.monotonic() + 5  # the worker may not have heard of every end yet
            while (found := await grown()) and time.monotonic() < deadline:
                await asyncio.sleep(1)
            leaks |= {f"{kind} after {churn.__name__}": n for kind, n in found.items()}
    finally:
        await cluster.stop()
    assert not leaks, str(leaks)
    (first, objects_before), (last, objects) = in_process[-COUNT], in_process[-1]
    assert first == last
    assert objects - objects_before <= GROWTH_MAX
