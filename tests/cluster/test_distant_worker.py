"""A worker that answers pings late sends small files with its results."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys

import pytest

from tests.cluster.cluster import Cluster, running
from titan.errors import DiskFull
from titan.limits import CARRIED_BYTES_MAX, ROUND_TRIP_SAMPLES
from titan.master.leader import carried_results
from titan.sdk import TitanJob
from titan.spec.manifest import Manifest
from titan.wire.messages import AttemptEnded

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

DISTANT = """
import asyncio, sys
from titan.cli.main import run
from titan.wire.connection import Connection
from titan.wire.framing import Kind
from titan.wire.messages import AttemptEnded, PutBlob, decode

send, sent = Connection.send_frame, open(sys.argv[1], "a", buffering=1)

def late(self, kind, ident, payload=b""):
    if kind is Kind.PONG and ident:
        print("pong", file=sent)
        asyncio.get_running_loop().call_later(0.03, lambda: self.is_closed or send(self, kind, ident))
        return
    message = decode(payload) if kind in (Kind.OPEN, Kind.NOTE) else None
    if isinstance(message, PutBlob):
        print("upload", file=sent)
    if isinstance(message, AttemptEnded) and message.carried:
        print("carried", file=sent)
    send(self, kind, ident, payload)

Connection.send_frame = late
sys.exit(run(sys.argv[2:]))
"""


def chain(hops, *, size):
    """Each job appends a line to the file of its parent."""
    return [
        TitanJob(
            f"j{n}",
            command=f"test {n} = 0 && head -c {size} /dev/zero > f; echo {n} >> f",
            depends_on=[f"j{n - 1}"] if n else [],
            artifacts={"in": [f"j{n - 1}:f"] if n else [], "out": ["f"]},
            retries=0,
        )
        for n in range(hops)
    ]


async def test_small_files_come_with_results_through_a_failover(tmp_path):
    (log := tmp_path / "sent").touch()

    async def sent():
        return log.read_text().split()

    async def last_file(run, hops):
        assert await run.wait(60) == "COMPLETED"
        [file] = await cluster.client.artifacts.download(
            run.id, f"j{hops - 1}", to=tmp_path / run.id
        )
        return await asyncio.to_thread(file.read_bytes)

    async with running(Cluster(tmp_path / "c", masters=3, workers=0, slots=0)) as cluster:
        await cluster.wait_whole()
        options = ["--container-engine", "none", "--data", tmp_path / "w"]
        env = {**os.environ, "TITAN_MASTERS": ",".join(cluster.addresses)}
        argv = [sys.executable, "-c", DISTANT, log, "worker", *options]
        worker = await asyncio.to_thread(subprocess.Popen, argv, env=env)
        try:
            await cluster.wait_until(
                sent, lambda all_: all_.count("pong") > ROUND_TRIP_SAMPLES, timeout_s=40
            )
            run = await cluster.client.runs.submit("small", chain(3, size=1000))
            assert await last_file(run, 3) == bytes(1000) + b"0\n1\n2\n"
            assert [one for one in await sent() if one != "pong"] == ["carried"] * 3

            run = await cluster.client.runs.submit("large", chain(1, size=CARRIED_BYTES_MAX))
            assert await last_file(run, 1) == bytes(CARRIED_BYTES_MAX) + b"0\n"
            assert (await sent()).count("carried") == 3

            run = await cluster.client.runs.submit("killed", chain(20, size=10))
            await cluster.wait_until(sent, lambda all_: all_.count("carried") > 5, timeout_s=40)
            await cluster.kill_leader()
            lines = "".join(f"{n}\n" for n in range(20))
            assert await last_file(run, 20) == bytes(10) + lines.encode()
        finally:
            worker.send_signal(signal.SIGTERM)
            await asyncio.to_thread(worker.wait)


@pytest.mark.parametrize(("patience_s", "cause"), [(60, ""), (0.001, "artifacts_not_stored")])
async def test_a_result_waits_until_its_files_are_stored_or_else_fails(
    monkeypatch, patience_s, cause
):
    monkeypatch.setattr(carried_results, "_RETRY_S", 0.01)
    monkeypatch.setattr(carried_results, "OUTPUTS_TIMEOUT_S", patience_s)
    waited = []

    class FullAtFirst:
        async def keep_small(self, *_, uploader):
            waited.append(list(results.waits))
            if len(waited) == 1:
                raise DiskFull("no room")

    results, told = carried_results.CarriedResults(FullAtFirst()), asyncio.Queue()
    result = AttemptEnded(attempt=7, exit_code=0, artifacts=Manifest(), carried=(b"x",))
    results.store(result, uploader="", is_live=lambda: True, then=told.put_nowait)
    end = await told.get()
    assert (end.cause, bool(end.exit_code), end.artifacts is None) == (cause, *[bool(cause)] * 2)
    assert cause or waited == [[], [7]]
    assert not results.waits
