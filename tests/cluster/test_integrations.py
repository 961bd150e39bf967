"""Failures of other systems as users see them. `make lowest` runs this on the oldest dependencies."""

import asyncio
import hmac
import io
import json
import os

import aiohttp
import pytest
from aiohttp import web

from tests.cluster.cluster import Cluster, running, titan, wait_until
from tests.cluster.receiver import receiving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

PIPELINE = """
name: load
parameters: {what: ""}
triggers:
  file: {files: "FOLDER/*.csv", every: 1s, with: {what: "${{ event.name }}"}}
  push: {webhook: github, secret: HOOK, with: {what: "${{ event.after }}"}}
  lab: {webhook: gitlab, secret: HOOK, with: {what: "${{ event.missing }}"}}
jobs:
  - {id: a, command: "cat load.yaml"}
  - {id: b, command: 'test "$TITAN_PARAM_what" != bad.csv', depends_on: [a], retries: 0}
"""


async def deploy(cluster, folder):
    (folder / "project").mkdir()
    file = folder / "project/load.yaml"
    file.write_text(PIPELINE.replace("FOLDER", str(folder / "in")))
    await cluster.client.secrets.set("HOOK", "s3cret\n")
    await cli(cluster, "deploy", str(file))


async def cli(cluster, *words, code=0):
    done, out, err = await titan(*words, env={"TITAN_MASTERS": cluster.addresses[0]}, timeout_s=90)
    assert done == code, out + err
    assert "Traceback" not in err
    return out + err


async def push(master, body, *, secret=b"s3cret", trigger="push"):
    signature = hmac.new(secret, body, "sha256").hexdigest()
    headers = {"X-Hub-Signature-256": f"sha256={signature}", "X-Gitlab-Token": secret.decode()}
    url = f"http://{master.http}/api/v1/hooks/load.{trigger}"
    async with aiohttp.request("POST", url, data=io.BytesIO(body), headers=headers) as response:
        return response.status, await response.json()


async def until(look, is_enough):
    return await wait_until(look, is_enough, timeout_s=90)


async def test_every_failure_is_shown_and_affects_only_itself(single, tmp_path):
    client = single.client
    async with receiving() as ops, receiving() as down:
        down.answer = lambda: asyncio.sleep(0, web.Response(status=503))
        await client.secrets.set("URL", ops.url.replace("http:", "json:") + "\n")
        await client.channels.set("ops", "${{ secrets.URL }}")
        await client.channels.set("down", down.url)
        await client.cluster.backups.set("/dev/null/backups", every=3600)
        await deploy(single, tmp_path)
        await until(client.channels.list, lambda found: found[0].problem and found[1].told_ms)
        await until(client.cluster.backups.get, lambda found: found[0].problem)
        assert ops.got[0]["title"] == "Trigger load.file failed"
        assert ops.got[0]["message"].endswith("titan triggers get load.file")
        assert "no such folder" in await cli(single, "triggers", "list")
        assert "503" in await cli(single, "channels", "list")
        findings = json.loads(await cli(single, "doctor", "--json", code=1))
        wrong = {one["about"] for one in findings if one["state"] == "wrong"}
        assert {"trigger load.file", "channel down", "backups to /dev/null/backups"} <= wrong
        for name in ("ops", "down"):
            await client.channels.delete(name)
    await files_start_runs_despite_a_bad_name(single, tmp_path / "in")
    await rejected_webhooks_are_listed(single)
    assert "error:" in await cli(single, "statu", code=2)


async def files_start_runs_despite_a_bad_name(cluster, folder):
    folder.mkdir()
    for name in (os.fsdecode(b"caf\xe9.csv"), "bad.csv", "good.csv"):
        (folder / name).touch()
    trigger = await until(
        lambda: cluster.client.triggers.get("load.file"), lambda one: len(one.events) == 2
    )
    assert "caf\\xe9.csv" in trigger.problem
    runs = [await cluster.wait_over(one.run, timeout_s=90) for one in trigger.events]
    assert sorted(run.state for run in runs) == ["COMPLETED", "FAILED"]


async def rejected_webhooks_are_listed(cluster):
    (master,) = cluster.masters
    assert (await push(master, b"{}", secret=b"wrong"))[0] == 403
    assert (await push(master, b"{"))[0] == 400
    assert (await push(master, b" " * (25 * 2**20 + 1)))[0] == 413
    shown = await cli(cluster, "triggers", "get", "load.push")
    assert all(words in shown for words in ("signature", "JSON", "25 MiB")), shown
    large = json.dumps({"after": "1e3", "commits": ["x" * 1000] * 5000}).encode()
    assert (await push(master, large))[1]["outcome"] == "started"
    assert not (await cluster.client.triggers.get("load.push")).problem
    status, answer = await push(master, b"{}", trigger="lab")
    assert (status, answer["outcome"]) == (200, "failed")


async def test_a_webhook_waits_out_a_frozen_leader(tmp_path):
    async with running(Cluster(tmp_path / "cluster", masters=3, workers=0, slots=0)) as cluster:
        await cluster.wait_whole()
        await push_while_frozen(cluster, tmp_path)


async def push_while_frozen(cluster, tmp_path):
    await deploy(cluster, tmp_path)
    leader = await cluster.leader()
    follower = next(one for one in cluster.masters if one is not leader)
    assert (await push(follower, b'{"after": "first"}'))[0] == 200
    cluster.pause(leader)
    try:
        answers = await asyncio.gather(
            *(push(follower, b'{"after": "c%d"}' % n) for n in range(10))
        )
    finally:
        cluster.resume(leader)
    assert [status for status, _ in answers] == [200] * 10
    assert len({answer["run"] for _, answer in answers}) == 10
