"""Secrets of a real cluster: the manual's example, and a lost key ring."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, kill
from titan.errors import TitanError, UserError
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
VALUE = "correct-horse-battery-staple"


async def finished(cluster: Cluster, *jobs: TitanJob, name: str = "etl-x") -> str:
    run = await cluster.client.runs.submit(name, list(jobs))
    await cluster.wait_over(run.id, timeout_s=20)
    return run.id


async def test_without_its_key_ring_a_cluster_says_what_to_do_and_loses_nothing(
    single: Cluster, tmp_path: Path
) -> None:
    client, (master,) = single.client, single.masters
    await client.secrets.set("PW", VALUE)
    with pytest.raises(UserError, match="a secret cannot be empty"):
        await client.secrets.set("PW", "")
    ring, kept = single.data / master.name / "keyring.json", tmp_path / "keyring.json"
    job = TitanJob("a", command='echo "$PW"', secrets=["PW"])

    async def start_again() -> None:
        kill(master)
        master.start()
        await single.wait_ready()

    shutil.move(ring, kept)
    await start_again()
    run = await finished(single, job)
    reason = (await single.jobs(run))["a"].reason
    assert "keyring.json has no key k" in reason
    assert "copy this cluster's key ring there" in reason
    with pytest.raises(TitanError, match=r"has no key .*, which the secret PW needs"):
        await client.secrets.set("OTHER", VALUE)  # by a second ring, which the first would replace
    shutil.copy(kept, ring)
    await start_again()
    run = await finished(single, job)
    assert await client.jobs.logs(run, "a") == "***\n"
