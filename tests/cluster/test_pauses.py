"""A paused run starts nothing, whoever leads, and says why."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, kill, titan
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]


async def test_a_pause_outlives_the_leader_and_says_who_and_why(
    cluster: Cluster, tmp_path: Path
) -> None:
    client, at = cluster.client, ("--masters", ",".join(cluster.addresses))
    jobs = [
        TitanJob("a", command=f"until [ -e {tmp_path}/go ]; do sleep 0.05; done"),
        TitanJob("b", command="true", parents=["a"]),
    ]
    run = await client.submit_dag("etl", jobs)
    await cluster.wait_until(
        lambda: client.get_job("a", run), lambda job: job.state == "RUNNING", timeout_s=20
    )
    code, said, wrong = await titan("pause", run.id, "--reason", "the disk is moved", *at)
    assert code == 0, wrong
    assert f"titan resume {run.id}" in said
    kill(await cluster.leader()).start()
    (tmp_path / "go").touch()
    await cluster.wait_until(
        lambda: client.get_job("a", run), lambda job: job.state == "COMPLETED", timeout_s=30
    )
    why = await client.why("b", run)
    assert why.code == "paused"
    assert "the disk is moved" in why.text
    assert (await client.get_job("b", run)).attempts == 0
    _, shown, _ = await titan("status", run.id, *at)
    assert "has paused" in shown
    _, listed, _ = await titan("pause", "--json", *at)
    assert [one["run"] for one in json.loads(listed)] == [run.id]
    code, said, _ = await titan("resume", run.id, *at)
    assert (code, said) == (0, f"run {run.id} is resumed\n")
    assert (await cluster.wait_over(run.id, timeout_s=30)).state == "COMPLETED"
