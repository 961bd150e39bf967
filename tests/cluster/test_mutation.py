"""Real runs that are changed while they live: from the command line, the SDK and HTTP."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, titan
from tests.cluster.pipelines import deploy, write_pipeline
from titan.errors import Conflict

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]


async def test_people_change_a_run_by_the_command_line_and_look_at_its_history(
    shared: Cluster, tmp_path: Path
) -> None:
    async def call(*words: str, code: int = 0) -> Any:
        env = {"TITAN_MASTERS": ",".join(shared.addresses)}
        got, out, err = await titan(*words, env=env)
        assert got == code, (words, got, out, err)
        assert "Traceback" not in err
        return err if code else (json.loads(out) if "--json" in words else out)

    gate = tmp_path / "go"
    jobs = [
        {"id": "first", "command": f"until test -e {gate}; do sleep 0.05; done"},
        {"id": "second", "command": "echo $WHO $1", "depends_on": ["first"]},
        {"id": "third", "command": "true", "depends_on": ["second"]},
        {"id": "gpu", "command": "true", "requirement": "GPU"},
    ]
    run = await deploy(shared, write_pipeline(tmp_path / "pipe.yaml", jobs))
    await shared.wait_until(
        lambda: shared.client.jobs.get("first", run=run), lambda job: job.live, timeout_s=20
    )
    submitted = (await call("graph", run, "--json"))["revision"]
    changed = await call("jobs", "set", run, "second", "--priority", "5", "--args", "hello", "--env",
                         "WHO=ann", "--resource", "slots=2", "--reason", "why", "--json")  # fmt: skip
    await call(
        "jobs", "set", run, "third", "--depends-on", "", "--if-revision", str(submitted), code=5
    )
    assert "started" in await call("jobs", "set", run, "first", "--priority", "3", code=5)
    assert "cycle" in await call("jobs", "set", run, "second", "--depends-on", "third", code=2)
    assert "between 0 and 1000" in await call(
        "jobs", "set", run, "second", "--retries", "-1", code=2
    )
    more = write_pipeline(
        tmp_path / "more.yaml", [{"id": "fourth", "command": "true", "depends_on": ["third"]}]
    )
    added = await call("jobs", "add", run, str(more), "--json")
    await call("skip", run, "third", "--reason", "not today")
    graph = await call("graph", run, "--json")
    assert {job["id"]: job["state"] for job in graph["jobs"]} == {
        "first": "RUNNING",
        "second": "PENDING",
        "third": "SKIPPED",
        "fourth": "SKIPPED",
        "gpu": "PENDING",
    }
    assert len((await call("graph", run, "--revision", str(submitted), "--json"))["jobs"]) == 4
    diff = await call("graph", run, "--diff", str(submitted), str(added["revision"]))
    assert "+ fourth" in diff
    assert "~ second: priority 1 → 5" in diff
    history = await call("graph", run, "--history", "--json")
    assert [one["revision"] for one in history][1:] == [added["revision"], changed["revision"]]
    assert history[0]["note"] == "not today"
    assert "level" in (await call("graph", run)).lower()
    await call("graph", run, "--undo")
    await call("jobs", "reroute", run, "gpu", "--worker-tags", "GENERAL")
    attempts = (await shared.client.jobs.get("first", run=run)).attempts
    await call("jobs", "reroute", run, "first", code=2)
    await call("jobs", "reroute", run, "first", "--restart")
    await shared.wait_until(
        lambda: shared.client.jobs.get("first", run=run),
        lambda job: job.attempts > attempts and job.live,
        timeout_s=20,
    )
    gate.touch()
    view = await shared.wait_over(run, timeout_s=30)
    assert view.jobs == {"COMPLETED": 5}
    assert await shared.client.jobs.logs(run, "second") == "ann hello\n"
    first = await shared.client.jobs.get("first", run=run)
    assert [attempt.cause for attempt in first.history] == ["rerouted", ""]


async def test_dead_letters_are_listed_and_replayed_in_their_runs(
    shared: Cluster, tmp_path: Path
) -> None:
    healed = tmp_path / "healed"
    mortal = {"retries": 1, "retry_backoff": 0}
    jobs = [
        {"id": "a", "command": f"test -e {healed}", **mortal},
        {"id": "b", "command": f"test -e {healed}", **mortal},
        {"id": "after", "command": "true", "depends_on": ["a", "b"]},
    ]
    one = await deploy(shared, write_pipeline(tmp_path / "one.yaml", jobs))
    two = await deploy(shared, write_pipeline(tmp_path / "two.yaml", jobs))
    for run in (one, two):
        await shared.wait_over(run, timeout_s=30)
    client = shared.client
    assert {(letter.run, letter.job) for letter in await client.dlq.list()} == {
        (run, job) for run in (one, two) for job in "ab"
    }
    env = {"TITAN_MASTERS": ",".join(shared.addresses)}
    code, out, _ = await titan(
        "dlq", "list", "--pipeline", "two", "--since", "10m", "--json", env=env
    )
    assert code == 0
    assert {letter["run"] for letter in json.loads(out)} == {two}
    code, out, _ = await titan("dlq", "get", "a", "--run", one, env=env)
    assert code == 0
    assert "exit code 1" in out
    assert (await titan("dlq", "replay", env=env))[0] == 2
    with pytest.raises(Conflict):
        await client.dlq.replay(one, "after")
    healed.touch()
    code, out, _ = await titan("dlq", "replay", "--pipeline", "one", "--json", env=env)
    assert (code, json.loads(out)) == (0, {"replayed": 2})
    assert (await shared.wait_over(one, timeout_s=30)).jobs == {"COMPLETED": 3}
    assert len((await client.jobs.get("a", run=one)).history) == 3, "the run keeps its history"
    host = shared.masters[0].http
    async with shared.session(headers={"X-Titan-Request": "1"}) as session:
        async with session.get(f"http://{host}/api/v1/dead?run={two}") as answer:
            assert len((await answer.json())["items"]) == 2
        async with session.get(f"http://{host}/api/v1/runs/{two}/graph") as answer:
            revision = (await answer.json())["revision"]
        change = {"edits": [{"edit": "rerun_failed"}], "if_revision": revision, "by": "page"}
        url = f"http://{host}/api/v1/runs/{two}/changes"
        answers = await asyncio.gather(*(session.post(url, json=change) for _ in range(2)))
        assert sorted(answer.status for answer in answers) == [200, 409]
        async with session.get(url) as answer:
            assert [one["by"] for one in await answer.json()] == ["page"]
    assert (await shared.wait_over(two, timeout_s=30)).jobs == {"COMPLETED": 3}
    assert not await client.dlq.list()
