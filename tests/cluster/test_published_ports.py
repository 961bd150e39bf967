"""Published ports with real processes."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import select
import signal
import socket
import sys
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, quiet_ports, titan, wait_until
from tests.cluster.pipelines import write_pipeline
from tests.cluster.test_replicas import QUICK
from tests.cluster.test_services import pids, server
from titan.errors import DeployFailed
from titan.exec.services import ports
from titan.exec.warden import procfs
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]


async def get(port: int) -> str:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        return (await reader.read()).decode().rpartition("\n")[2]
    finally:
        writer.close()


async def test_a_port_outlives_a_rollout_a_worker_restart_and_the_masters(
    single: Cluster, tmp_path: Path
) -> None:
    client, ((port, _),) = single.client, quiet_ports(1)

    def file(version: str) -> str:
        web = server(tmp_path, version, publish=port, health=QUICK["health"])
        return str(write_pipeline(tmp_path / "web.yaml", [web]))

    with socket.create_server(("127.0.0.1", port)), pytest.raises(DeployFailed, match=str(port)):
        await client.services.deploy(file("v1"))
    code, out, _ = await titan("services", "deploy", file("v1"), "--masters", single.addresses[0])
    assert (code, out.split()[-1]) == (0, f"127.0.0.1:{port}")

    async def change() -> None:
        await client.services.deploy(file("v2"))
        (worker,) = single.workers
        worker.send(signal.SIGUSR2)
        await wait_until(client.workers.list, lambda _: not worker.is_alive, timeout_s=30)
        worker.start()
        run = await client.runs.submit_job(TitanJob("after", command="true"))
        await single.wait_over(run.id, timeout_s=60)
        single.kill_all_masters()

    answers, changing = set(), asyncio.create_task(change())
    while not changing.done():
        answers.add(await get(port))
        await asyncio.wait([changing], timeout=0.05)
    await changing
    assert (answers, await get(port)) == ({"v1", "v2"}, "v2")


async def test_a_service_lends_its_slots_while_it_sleeps_and_wakes_for_clients_and_jobs(
    shared: Cluster, tmp_path: Path
) -> None:
    client, ((port, _),) = shared.client, quiet_ports(1)
    everything = {"slots": (await client.workers.list())[0].slots}
    replicas = {"min": 0, "max": 1, "idle_after": 0.3}
    web = server(tmp_path, publish=port, replicas=replicas, resources=everything, **QUICK)
    file = write_pipeline(tmp_path / "web.yaml", [web])

    async def until(code: str) -> None:
        await wait_until(lambda: client.jobs.why("web"), lambda why: why.code == code, timeout_s=30)

    await client.services.deploy(file)
    await until("sleeping")
    assert [one.action for one in await client.services.plan(file)] == ["keep"]
    _, overview, _ = await titan("status", "--json", "--masters", shared.addresses[0])
    assert json.loads(overview)["sleeping"] == ["web"]
    batch = await client.runs.submit_job(
        TitanJob("batch", command="sleep 100", resources=everything)
    )
    await wait_until(lambda: client.jobs.get("batch"), lambda job: job.attempts, timeout_s=30)
    answer = asyncio.create_task(get(port))
    await until("slots")
    await batch.cancel()
    assert await answer == "v1"

    await until("sleeping")
    assert (await titan("pause", "web", "--masters", shared.addresses[0]))[0] == 0
    assert await get(port) == "v1"
    assert (await titan("resume", "web", "--masters", shared.addresses[0]))[0] == 0

    await until("sleeping")
    ask = "import os, urllib.request as r; r.urlopen('http://' + os.environ['TITAN_SERVICE_WEB'])"
    user = TitanJob("user", command=[sys.executable, "-c", ask], uses="web", resources={"slots": 0})
    run = await client.runs.submit_job(user)
    assert (await shared.wait_over(run.id, timeout_s=60)).state == "COMPLETED"
    await client.services.stop("web")


async def test_no_connection_reaches_the_program_that_takes_the_port_of_a_killed_replica(
    two_workers: Cluster, tmp_path: Path
) -> None:
    ((port, _),) = quiet_ports(1)
    web = server(tmp_path, publish=port, replicas=2, health=QUICK["health"])
    await two_workers.client.services.deploy(write_pipeline(tmp_path / "web.yaml", [web]))
    two_workers.kill_all_masters()  # so that no route changes
    replicas = {pid: int(procfs.environ_value(pid, b"TITAN_PORT")) for pid, _ in pids(tmp_path)}
    first, second = replicas
    (worker,) = (one for one in two_workers.workers if one.pid in procfs.ancestors(first))
    assert worker.pid not in procfs.ancestors(second)

    async def listen_at(inner: int) -> socket.socket:
        async def is_left() -> bool:
            with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as reservation:
                reservation.bind(f"\0titan-port-{inner}")
                return ports.is_free(inner)
            return False

        await wait_until(is_left, bool, timeout_s=30)
        return socket.create_server(("127.0.0.1", inner))

    async def answer() -> str:
        with contextlib.suppress(ConnectionError):  # until the other worker has taken the port over
            return await asyncio.wait_for(get(port), 10)
        return ""

    worker.send(signal.SIGKILL)
    with await listen_at(replicas[first]) as one:
        for _ in range(20):
            assert await wait_until(answer, bool, timeout_s=30) == "v1"
        os.kill(second, signal.SIGKILL)
        with await listen_at(replicas[second]) as other:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(get(port), 1.5)
            assert select.select([one, other], [], [], 0)[0] == []


async def test_a_replica_keeps_its_port_from_other_clusters_before_it_listens(
    shared: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ((port, _),) = quiet_ports(1)
    file = write_pipeline(tmp_path / "web.yaml", [server(tmp_path, "mute", port=port)])
    run = await shared.client.runs.submit_yaml(file)

    async def started() -> list[list[int]]:
        return pids(tmp_path)

    await wait_until(started, bool, timeout_s=30)
    assert ports.is_free(port)
    with monkeypatch.context() as patch:
        patch.setattr(ports, "PORT_PATIENCE_S", 0.1)
        with pytest.raises(ports.PortInUse):
            ports.release(await ports.reserve(port))
    await run.cancel()
    ports.release(await ports.reserve(port))
