"""A restored cluster finds the volumes that were created after its backup."""

import json

import pytest

from tests.cluster.cluster import Cluster, kill, titan
from tests.cluster.test_volumes import output_of
from titan.sdk import TitanJob

pytestmark = pytest.mark.cluster


async def test_a_job_waits_until_its_unknown_folder_is_adopted(single: Cluster, tmp_path) -> None:
    master, client, backup = single.masters[0], single.client, str(tmp_path / "state")

    async def does(*words: str) -> str:
        code, out, err = await titan(*words)
        assert code == 0, err
        return out

    at = ("--masters", master.address)
    await output_of(single, "true", volumes={"other": "data"})
    await does("cluster", "snapshot", "--output", backup, *at)
    await output_of(single, "echo kept > data/file")
    kill(master)
    data = single.data / master.name
    data.rename(tmp_path / "lost")
    told = await does("cluster", "restore", backup, "--data", str(data), "--listen", master.address)
    assert "other: all data" in told
    master.start()

    job = TitanJob("a", command="cat data/file", volumes={"db": "data"}, retries=0)
    run = await client.submit_dag("reader", [job])
    await single.wait_until(
        lambda: single.jobs(str(run)),
        lambda jobs: "unknown folder" in jobs["a"].reason,
        timeout_s=60,
    )
    (folder,) = json.loads(await does("volumes", "folders", "db", "--json", *at))
    await does("volumes", "adopt", "db", folder["name"], "--yes", *at)
    assert await run.wait(60) == "COMPLETED"
    assert (await client.fetch_logs("a", run=run)).strip() == "kept"
