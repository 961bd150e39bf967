"""A repair of more calls than one plan takes, through a failover."""

from __future__ import annotations

import asyncio

import pytest

from tests.cluster.cluster import Cluster, kill
from tests.fsm.driver import job
from titan.api.repair_batches import RepairProgress
from titan.api.runs import SubmitRun
from titan.ids import new_run_id
from titan.limits import REPAIR_BATCH_RUNS, REPAIR_RUNS_MAX

pytestmark = pytest.mark.cluster


async def test_a_large_repair_outlives_its_leader(cluster: Cluster) -> None:
    client, count, jobs = cluster.client, REPAIR_RUNS_MAX + 1, (job("mail", delay_ms=3_600_000),)
    calls = (
        SubmitRun(run=new_run_id(), name="mail", jobs=jobs, is_detached=True) for _ in range(count)
    )
    await asyncio.gather(*map(client._session.write, calls))
    assert (await client.tasks.get("mail")).delayed == count
    leader = await cluster.leader()

    def kill_midway(progress: RepairProgress) -> None:
        if progress.done == REPAIR_BATCH_RUNS:
            kill(leader)

    done = await client.runs.repair(task="mail", action="cancel", on_progress=kill_midway)
    assert not leader.is_alive
    assert (done.count("runs"), done.refused, done.left_out) == (count, [], [])
    task = await client.tasks.get("mail")
    assert (task.delayed, task.cancelled) == (0, count)
