"""The cache and reruns with real bundles, workers and tasks."""

import asyncio

import pytest

from titan.errors import Conflict
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

INSTALL = """
jobs:
  - {id: install, cache: {for: 7d, files: [lock]}, command: date +%N > $TITAN_OUTPUT}
"""
TRAIN = """
import sys
from titan.sdk import current
me = current()
me.suspend_after(60)
model = me.checkpoint_dir / "model"
if not model.exists():
    model.write_text(sys.argv[1])
    me.checkpoint()
def read():
    return sys.argv[1]
seen = [model.read_text(), me.step("read", read)]
me.client.store.wait("ready", timeout=0.1 if me.number < 3 else 60)
me.set_output(seen)
"""


async def cache_follows_selected_files(client, project):
    async def runs(name, content, **how):
        (project / name).write_text(content)
        run = await client.runs.submit_yaml(project / "p.yaml", wait=True, **how)
        return await client.jobs.get("install", run=run)

    project.mkdir()
    assert "'lock' matches no uploaded project file" in (await runs("p.yaml", INSTALL)).reason
    assert (await runs("lock", "1")).attempts == 1
    assert "nothing has changed" in (await runs("README", "1")).reason
    assert (await runs("README", "1", no_cache=True)).attempts == 1
    assert (await runs("lock", "2")).attempts == 1


async def rerun_uses_new_data_and_waits_again(client):
    fetch = TitanJob("fetch", command="date +v%N > $TITAN_OUTPUT")
    train = TitanJob(
        "train", script_content=TRAIN, args=[fetch.output()], depends_on="fetch", retries=0
    )
    run = await client.runs.submit("again", [fetch, train])
    assert await run.wait() == "FAILED"
    with pytest.raises(Conflict, match=r"job 'train'.*--start-over"):
        await client.runs.rerun(run.id, from_="fetch")
    await client.runs.rerun(run.id, from_="fetch", start_over=True)
    assert await run.wait() == "FAILED"
    await client.store.set("ready", "yes")
    await client.runs.rerun(run)
    assert await run.wait() == "COMPLETED"
    assert await run.get_output("train") == [(await run.get_output("fetch")).strip()] * 2


async def test_earlier_work_is_reused_only_for_the_same_inputs(shared, tmp_path):
    await asyncio.gather(
        cache_follows_selected_files(shared.client, tmp_path / "project"),
        rerun_uses_new_data_and_waits_again(shared.client),
    )
