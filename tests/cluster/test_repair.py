"""`titan repair` with real processes."""

from __future__ import annotations

import json
from typing import NamedTuple

import aiohttp
import pytest

from tests.cluster.cluster import titan
from tests.cluster.pipelines import write_pipeline
from titan.mcp.changes import _repair_lines

pytestmark = pytest.mark.cluster

PIPELINE = """
name: etl
parameters: {n: 0}
defaults: {retries: 0}
jobs:
  - {id: load, command: 'bash load.sh ${{ params.n }} > $TITAN_OUTPUT'}
  - {id: each, foreach: [good, bad], depends_on: load, command: 'test ${{ item }} = good'}
  - {id: report, depends_on: each, command: 'echo ${{ outputs.load }} > $TITAN_OUTPUT'}
"""


class Ran(NamedTuple):
    code: int
    out: str
    err: str


async def test_one_command_repairs_all_failed_runs_with_the_deployed_fix(shared, tmp_path):
    async def run(*words):
        env = {"TITAN_MASTERS": ",".join(shared.addresses)}
        return Ran(*await titan(*words, env=env, cwd=tmp_path))

    (tmp_path / "etl.yaml").write_text(PIPELINE)
    (tmp_path / "load.sh").write_text("exit 1")
    await run("pipelines", "save", "etl.yaml")
    runs = [await shared.client.pipelines.run("etl", parameters={"n": n}) for n in (1, 2)]
    assert [await one.wait(60) for one in runs] == ["FAILED"] * 2
    refused = await run("repair", runs[0].id, "--action", "succeed")
    assert refused.code == 2
    assert "job 'report' needs its output" in refused.err

    (tmp_path / "load.sh").write_text("echo fixed$1")
    await run("pipelines", "save", "etl.yaml")
    latest = await run("repair", "--pipeline", "etl", "--latest", "--wait", "--json")
    assert latest.code == 1
    assert [
        (one["run"], one["version"], one["state"]) for one in json.loads(latest.out)["runs"]
    ] == [(one.id, 2, "FAILED") for one in runs]
    skipped = await run(
        "repair", "--pipeline", "etl", "--action", "skip", "--item", "bad", "--wait"
    )
    assert skipped.code == 0
    outputs = [await shared.client.jobs.output(one.id, "report") for one in runs]
    assert [one.strip() for one in outputs] == ["fixed1", "fixed2"]


async def test_no_filter_reruns_a_trial_over_the_result_of_its_date(shared, tmp_path):
    async def run(*words):
        env = {"TITAN_MASTERS": ",".join(shared.addresses)}
        return Ran(*await titan(*words, env=env, cwd=tmp_path))

    fixed, table = tmp_path / "fixed", tmp_path / "table"
    command = f"test -e {fixed} && echo ${{{{ params.rate }}}} > {table}"
    jobs = [{"id": "load", "command": command, "retries": 1, "retry_backoff": "0s"}]
    schedule = {"cron": "@daily", "paused": True}
    write_pipeline(tmp_path / "etl.yaml", jobs, parameters={"rate": 1}, schedule=schedule)
    await run("deploy", "etl.yaml")
    start = ("pipelines", "run", "etl", "--date", "2026-03-01", "--json")
    usual, trial = await run(*start), await run(*start, "--param", "rate=8")
    usual_id, trial_id = (json.loads(one.out)["id"] for one in (usual, trial))
    assert ("rate=8" in trial.err, "warning" in usual.err) == (True, False)
    fixed.touch()

    shown = json.loads((await run("repair", "--pipeline", "etl", "--dry-run", "--json")).out)
    assert [[one["run"] for one in shown[key]] for key in ("runs", "left_out")] == [
        [usual_id],
        [trial_id],
    ]
    assert trial_id in _repair_lines(await shared.client.runs.repair(pipeline="etl", dry_run=True))
    replayed = await run("dlq", "replay", "--all", "--json")
    assert (json.loads(replayed.out), trial_id in replayed.err) == ({"replayed": 1}, True)
    assert await shared.client.runs.wait(usual_id) == "COMPLETED"
    assert (await run("repair", "--pipeline", "etl", "--wait")).code == 0
    assert await shared.client.dlq.replay_all() == 0
    assert await shared.client.dlq.list() == []

    fixed.unlink()
    last_id = json.loads((await run(*start, "--param", "rate=9")).out)["id"]
    fixed.touch()
    url = f"http://{shared.masters[0].http}/api/v1/dead/replay?namespace={shared.client.namespace}"
    async with aiohttp.request("POST", url, json={}, headers={"X-Titan-Request": "1"}) as answer:
        why = f"run {last_id}: it does not count as the result of 2026-03-01, because it has rate=9"
        assert await answer.json() == {"replayed": 0, "more": False, "left_out": [why]}
    assert [one.run for one in await shared.client.dlq.list() if one.left_out] == [last_id]
    assert table.read_text() == "1\n"


TRAIN = """
from titan.sdk import current
me = current()
epoch = me.checkpoint_dir / "epoch"
first = epoch.read_text() if epoch.exists() else "0"
epoch.write_text("90")
me.checkpoint()
me.client.store.wait("signalled", timeout=60)
"""


async def test_a_fixed_job_keeps_its_checkpoint_and_signal_unless_it_is_warned(shared, tmp_path):
    async def run(*words):
        env = {"TITAN_MASTERS": ",".join(shared.addresses)}
        return Ran(*await titan(*words, env=env, cwd=tmp_path))

    client, pipeline = shared.client, tmp_path / "p.yaml"
    pipeline.write_text("name: p\njobs: [{id: train, file: train.py, retries: 0}]")
    (tmp_path / "train.py").write_text(TRAIN + "raise SystemExit(1)")
    runs = [await client.runs.submit_yaml(pipeline) for _ in range(3)]
    for each in runs:
        await client.runs.signal(each.id, "paid", 7)
    await client.store.set("signalled", "yes")
    assert [await each.wait(60) for each in runs] == ["FAILED"] * 3

    fixed = "me.set_output([first, me.wait_signal('paid', timeout=60).payload])"
    (tmp_path / "train.py").write_text(TRAIN + fixed)
    kept = await run("rerun", runs[0].id, "--code", ".")
    assert await runs[0].wait(60) == "COMPLETED"
    assert (await runs[0].get_output("train"), "warning" in kept.err) == (["90", 7], False)

    pipeline.write_text("name: p\njobs: [{id: train, file: train.py, retries: 0, args: [fast]}]")
    for each, options in (runs[1], ["--start-over"]), (runs[2], ["--code", "."]):
        lost = await run("rerun", each.id, *options)
        assert "warning: discarding 1 checkpoint and 1 unread signal" in lost.err
        await client.runs.cancel(each.id)
