"""Deploys say what they change, and events that would do harm are refused."""

from __future__ import annotations

import hashlib
import hmac
import json

import pytest

from tests.cluster.pipelines import write_pipeline
from tests.contract.programs import PYPROJECT, write_files
from tests.contract.test_whole_dates import call

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]


async def test_a_deploy_names_the_settings_that_it_drops(shared, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    words = ("deploy", "--cron", "@yearly", "--name", "report")
    await call(
        shared, *words, "--retries", "2", "--env", "TARGET=hush", "--label", "team=a", "--", "true"
    )
    _, _, err = await call(shared, *words, "--", "true")
    assert [name in err for name in (".retries", "env.TARGET", "labels.team", "hush")] == [
        True
    ] * 3 + [False]


async def test_a_deploy_names_changes_to_the_pipeline_its_schedule_and_triggers(shared, tmp_path):
    path, jobs = tmp_path / "limited.yaml", [{"id": "load", "command": "true"}]
    limits = {"budget": {"wall_time": "2h"}, "concurrency": 1, "notify": {"failed": "team"}}
    triggers = {"config": {"key": "a/*", "when": "not event.deleted"}}
    await call(shared, "channels", "set", "team", f"http://{shared.masters[0].http}/unused")
    write_pipeline(path, jobs, schedule="@yearly", triggers=triggers, **limits)
    code, _, err = await call(shared, "deploy", str(path))
    assert code == 0, err
    write_pipeline(path, jobs, schedule="@monthly", triggers={"config": {"key": "b/*"}})
    names = [*limits, "schedule.cron", "triggers.config.key", "triggers.config.when"]
    for expected in (names, []):
        _, _, err = await call(shared, "deploy", str(path))
        assert [name for name in names if name in err] == expected


PUBLISH = {
    "flows.py": "def publish(ids: list[int]):\n    assert ids\n",
    "publish.yaml": """
name: publish
triggers: {push: {webhook: github, secret: HOOK, with: {ids: "${{ event.ids }}"}}}
jobs: [{id: publish, function: "flows.py:publish"}]
""",
}


async def test_wrong_events_are_refused_and_old_ones_repeat_only_when_confirmed(shared, tmp_path):
    write_files(tmp_path, PUBLISH | PYPROJECT)
    await shared.client.secrets.set("HOOK", "signing-secret")
    code, _, err = await call(shared, "deploy", str(tmp_path / "publish.yaml"))
    assert code == 0, err
    [trigger] = await shared.client.triggers.list("publish")

    async def push(ids: list[object]) -> tuple[int, str]:
        body = json.dumps({"ids": ids}).encode()
        signature = hmac.new(b"signing-secret", body, hashlib.sha256).hexdigest()
        headers = {"X-Hub-Signature-256": f"sha256={signature}", "Content-Type": "application/json"}
        url = f"http://{shared.masters[0].http}{trigger.path}"
        async with (
            shared.session() as session,
            session.post(url, data=body, headers=headers) as answer,
        ):
            return answer.status, (await answer.json()).get("run", "")

    assert await push(["a", "b"]) == (422, "")
    _, old = await push([])
    assert await shared.client.runs.wait(old, timeout=60) == "FAILED"
    _, new = await push([1])
    assert await shared.client.runs.wait(new, timeout=60) == "COMPLETED"
    before = await shared.client.jobs.list(old)
    for words in (("repair", "--pipeline", "publish"), ("rerun", old)):
        code, _, err = await call(shared, *words)
        assert (code, new in err) == (2, True)
    assert await shared.client.jobs.list(old) == before
    assert (await call(shared, "repair", old, "--yes"))[0] == 0
