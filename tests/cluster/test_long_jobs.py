"""Jobs start once through a worker restart and a disconnection, and the wait is visible."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import urllib.request

import pytest

from tests.cluster.cluster import Cluster, running, titan, wait_until
from tests.exec.support import is_alive, until
from titan.api.coordination import KvPut
from titan.errors import Unavailable, UnknownOutcome
from titan.sdk import TitanJob

pytestmark = pytest.mark.cluster


async def write_as(client, attempt):
    """On a busy machine, the short deadline may cut a request off before its refusal."""
    for timeout_s in (0.3, 0.7, 1.5, 3.0):
        with contextlib.suppress(UnknownOutcome):
            return await client._session.write(
                KvPut(key="k", value=b"v"), attempt=attempt, timeout_s=timeout_s
            )
    return None


async def test_jobs_start_once_through_a_restart_and_a_disconnection(tmp_path):
    starts = tmp_path / "starts"
    line = f"echo $$ >> {starts}; until [ -e {tmp_path}/$TITAN_JOB_ID ]; do sleep 0.1; done; "
    jobs = [
        TitanJob("patient", command=line + "echo bye; exit 7", lost_after="1h", retries=0),
        TitanJob("short", command=line + "echo 42 > $TITAN_OUTPUT"),
        TitanJob("endless", command=line, lost_after="1h"),
    ]
    async with running(Cluster(tmp_path / "c", masters=1, workers=1, slots=3)) as cluster:
        client, (worker,) = cluster.client, cluster.workers

        async def becomes(state):
            await wait_until(client.workers.list, lambda seen: seen[0].state == state, timeout_s=60)

        run = await client.runs.submit("long", jobs)
        await until(lambda: starts.exists() and len(starts.read_text().split()) == 3)
        worker.send(signal.SIGUSR2)
        await becomes("restarting")
        await until(lambda: worker.exit_code == 0)
        worker.start()
        await becomes("online")

        cluster.pause(worker)
        await becomes("disconnected")
        assert (await client.jobs.get("short", run=run)).state == "PENDING"
        lost = (await client.jobs.get("short", run=run)).history[-1].attempt
        with pytest.raises(Unavailable):  # retryable, and no obstacle to its adoption
            await write_as(client, lost)
        why = await client.jobs.why(run, "patient")
        assert why.code == "disconnected"
        _, listed, _ = await titan("workers", "--masters", cluster.addresses[0])
        assert "its jobs wait up to" in listed
        url = f"http://{cluster.masters[0].http}/metrics"
        with await asyncio.to_thread(urllib.request.urlopen, url) as metrics:
            assert b"\ntitan_jobs_disconnected 2\n" in metrics.read()
        for name in ("patient", "short"):
            (tmp_path / name).touch()
        cluster.resume(worker)
        ended = await wait_until(
            lambda: cluster.jobs(run.id),
            lambda seen: seen["patient"].ended_ms and seen["short"].ended_ms,
            timeout_s=60,
        )
        assert (ended["patient"].exit_code, ended["short"].state) == (7, "COMPLETED")
        assert await client.jobs.logs(run, "patient") == "bye\n"
        worker.send(signal.SIGUSR2)
        await until(lambda: worker.exit_code == 0)
    pids = [int(pid) for pid in starts.read_text().split()]
    assert len(pids) == 3
    await until(lambda: not any(map(is_alive, pids)))  # a local cluster leaves nothing behind
