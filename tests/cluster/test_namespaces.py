"""Two teams with the same names on one cluster of real processes."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import json
from pathlib import Path

import aiohttp
import pytest

from tests.cluster import forks
from tests.cluster.cluster import Cluster, titan
from titan.sdk import AsyncClient, pipeline

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

PIPELINE = """
name: etl
project: false
triggers:
  push: {webhook: github, secret: PW}
jobs:
  - id: load
    env: {PW: "${{ secrets.PW }}"}
    command: echo in $TITAN_NAMESPACE; PROGRAM store set got "$PW"
"""


async def test_two_teams_use_the_same_names_through_a_failover(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "etl.yaml"
    file.write_text(PIPELINE.replace("PROGRAM", forks.program()))
    at = ("--masters", ",".join(cluster.addresses))
    async with AsyncClient(cluster.addresses, namespace="research") as research:
        clients = (research, cluster.client)
        for client in clients:
            await client.secrets.set("PW", f"secret of {client.namespace}")
            code, *said = await titan("deploy", str(file), "--namespace", client.namespace, *at)
            assert code == 0, said
        watches = [client.store.watch("") for client in clients]
        changes = [asyncio.ensure_future(anext(watch)) for watch in watches]
        dead = await cluster.kill_leader()
        leader = await cluster.leader(unlike=dead.address)
        follower = next(one for one in cluster.masters if one not in (dead, leader))

        for client, change, watch in zip(clients, changes, watches, strict=True):
            secret = f"secret of {client.namespace}"
            (trigger,) = await client.triggers.list()
            run = await push(f"http://{follower.http}{trigger.path}", secret)
            await client.store.wait("got", secret, timeout=60)
            assert secret in repr(await change)
            await watch.aclose()
            assert [one.id for one in await client.runs.list()] == [run]
        assert await research.jobs.logs("load") == "in research\n"

        monkeypatch.syspath_prepend(str(Path(__file__).parent / "functions"))
        import many

        for client in (*clients, research):  # a function's process serves one job after the other
            with pipeline("many") as calls:
                many.count("calls")
            assert await (await client.submit_pipeline(calls)).wait(60) == "COMPLETED"
        assert [await client.store.get("calls") for client in clients] == ["2", "1"]

    monkeypatch.setenv("TITAN_NAMESPACE", "research")
    for name in (run, run[-6:]):
        assert "it is in the namespace default" in str(await titan("status", name, *at))
    paused = (await titan("pause", "--all", *at))[1]
    assert paused.startswith("everything in research is paused")
    assert paused.endswith("titan resume --all --namespace research\n")
    refused = (await titan("tasks", "pause", "mail", *at))[2]
    assert refused.endswith("titan pause --pipeline mail --namespace research\n")
    listed = json.loads((await titan("namespaces", "--json", *at))[1])
    assert {one["name"]: one["holds"]["runs"] for one in listed} == {"default": 2, "research": 3}


async def push(address: str, secret: str) -> str:
    """Tell a web hook as GitHub does; answers the run."""
    signature = hmac.new(secret.encode(), b"{}", hashlib.sha256).hexdigest()
    headers = {
        "X-Hub-Signature-256": f"sha256={signature}",
        "X-GitHub-Event": "push",
        "X-GitHub-Delivery": "1",
    }
    async with aiohttp.request("POST", address, data=b"{}", headers=headers) as answer:
        assert answer.status == 200, await answer.text()
        return str((await answer.json())["run"])
