"""Secrets of a real cluster: jobs have them, and no file of any process does."""

from __future__ import annotations

import base64
import json
import re
import shutil
from pathlib import Path

import aiohttp
import pytest

from tests.cluster.cluster import Cluster, kill, titan
from titan.errors import Conflict, NotFound, TitanError, UserError
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
ROOT = Path(__file__).parents[2]
VALUE = "correct-horse-battery-staple"
SHAPES = (VALUE.encode(), base64.b64encode(VALUE.encode())[:-4], VALUE.encode().hex().encode())


def holding(*folders: Path) -> list[str]:
    files = [each for folder in folders for each in folder.rglob("*") if each.is_file()]
    assert len(files) > 20
    return [str(each) for each in files if any(one in each.read_bytes() for one in SHAPES)]


async def finished(cluster: Cluster, *jobs: TitanJob, name: str = "etl-x") -> str:
    run = await cluster.client.submit_dag(name, list(jobs))
    await cluster.wait_over(run.id, timeout_s=20)
    return run.id


async def test_a_secret_reaches_jobs_and_no_file_of_master_worker_or_backup(
    cluster: Cluster, tmp_path: Path
) -> None:
    client, at = cluster.client, ("--masters", ",".join(cluster.addresses))
    given = tmp_path / "value"
    given.write_text(VALUE)
    code, _, said = await titan(
        "secrets", "set", "PW", "--from-file", str(given), "--for", "etl-*", *at
    )
    assert code == 0, said
    given.unlink()
    line = f'echo "$PW"; test $(printf %s "$PW" | wc -c) = {len(VALUE)} && echo whole'
    job = TitanJob("a", command=line, secrets=["PW"], retries=0)
    loud = TitanJob("b", command='yes "$PW" | head -n 20000', secrets=["PW"])  # a log for masters
    run = await finished(cluster, job, loud)
    assert await client.fetch_logs("a", run) == "***\nwhole\n"
    assert await client.fetch_logs("b", run) == "***\n" * 20_000

    with pytest.raises(
        Conflict, match=r"job 'a': the secret PW is restricted to etl-\*, which excludes 'other'"
    ):
        await client.submit_dag("other", [job])
    with pytest.raises(Conflict, match="secret NO not found; set it: titan secrets set NO"):
        await client.submit_dag("x", [TitanJob("a", command="true", env={"A": "${{secrets.NO}}"})])

    assert await client.rotate_secrets() == 1
    await cluster.kill_leader()  # the next one has the new key
    run = await finished(cluster, job)
    assert await client.fetch_logs("a", run) == "***\nwhole\n"
    seen = json.loads((await titan("secrets", "list", "--json", *at))[1])
    assert [(one["name"], one["allowed"], one["used_by"]) for one in seen] == [
        ("PW", ["etl-*"], "etl-x")
    ]

    alive = (await cluster.leader()).http
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"http://{alive}/api/v1/secrets?consistent=true") as answer,
    ):
        assert (await answer.json())["items"] == seen

    later = TitanJob("late", command="echo ran", secrets=["PW"], parents=["gate"])
    held = await client.submit_dag("etl-y", [TitanJob("gate", job_type="gate"), later])
    await client.delete_secret("PW")
    with pytest.raises(NotFound):
        await client.delete_secret("PW")
    await client.approve("gate", held.id)
    await cluster.wait_over(held.id, timeout_s=20)
    late = (await cluster.jobs(held.id))["late"]
    assert late.state == "FAILED"
    assert late.reason == "could not start: secret PW not found; set it: titan secrets set PW"

    await client.set_secret("PW", VALUE)
    backup = tmp_path / "backup" / "state"
    backup.parent.mkdir()
    for options in ((), ("--output", str(backup)), ("--to", str(backup.with_name("whole")))):
        code, _, said = await titan("cluster", "snapshot", *options, *at)
        assert code == 0, said
    assert backup.stat().st_size
    assert holding(cluster.data, backup.parent) == []


async def test_the_example_of_the_manual_does_as_it_says(shared: Cluster, tmp_path: Path) -> None:
    text = (ROOT / "docs/workflows/secrets.md").read_text()
    (example,) = re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)
    (said,) = re.findall(r"titan logs load\n(.*?)```", text, re.DOTALL)
    (tmp_path / "etl.yaml").write_text(example)
    await shared.client.set_secret("PG_PASSWORD", VALUE, pipelines=["etl-*"])
    at = ("--masters", shared.addresses[0])
    code, _, err = await titan("run", str(tmp_path / "etl.yaml"), *at)
    assert code == 0, err
    assert (await titan("logs", "load", *at))[1] == said


async def test_without_its_key_ring_a_cluster_says_what_to_do_and_loses_nothing(
    single: Cluster, tmp_path: Path
) -> None:
    client, (master,) = single.client, single.masters
    await client.set_secret("PW", VALUE)
    with pytest.raises(UserError, match="a secret cannot be empty"):
        await client.set_secret("PW", "")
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
        await client.set_secret("OTHER", VALUE)  # by a second ring, which the first would replace
    shutil.copy(kept, ring)
    await start_again()
    run = await finished(single, job)
    assert await client.fetch_logs("a", run) == "***\n"
