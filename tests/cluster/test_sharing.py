"""Quotas, keys and rates with real processes, across the death of a leader."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, kill, titan
from titan.sdk import AsyncClient, TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

SPENDS = "import titan.sdk; titan.sdk.current().spend('tokens', 150)"


async def test_limits_outlive_the_leader_and_stay_in_their_namespace(
    cluster: Cluster, tmp_path: Path
) -> None:
    at = ("--masters", ",".join(cluster.addresses))
    code, said, wrong = await titan("teams", "set", "ml", "--quota", "slots=1", "--json", *at)
    assert code == 0, wrong
    assert json.loads(said)["quota"] == {"slots": 1}
    waits = TitanJob("a", command=f"until [ -e {tmp_path}/go ]; do sleep 0.05; done")
    spends = TitanJob("a", script_content=SPENDS, rate={"tokens": "100/h"})
    async with AsyncClient(cluster.addresses, namespace="ml") as ml:
        assert await (await ml.submit_dag("ask", [spends])).wait(60) == "COMPLETED"
        runs = [await ml.submit_dag("sync", [waits], concurrency=key) for key in "xxy"]
        await cluster.wait_until(
            lambda: ml.get_job("a", runs[0]), lambda job: job.live, timeout_s=20
        )
        kill(await cluster.leader()).start()
        outside = await cluster.client.submit_dag("ask", [spends], concurrency="x")
        assert await outside.wait(60) == "COMPLETED"
        assert [(await ml.why("a", run)).code for run in runs] == [
            "running",
            "concurrency",
            "quota",
        ]
        assert (await cluster.client.list_limits()).keys == ()
        limits = await ml.list_limits()
        assert [(one.key, one.waiting) for one in limits.keys] == [("x", 1), ("y", 0)]
        assert [(one.name, one.spent) for one in limits.rates] == [("tokens", 150)]
        (tmp_path / "go").touch()
        assert [await run.wait(60) for run in runs] == ["COMPLETED"] * 3
        assert (await ml.why("a", await ml.submit_dag("ask", [spends]))).code == "rate"
