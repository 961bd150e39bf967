"""Gates on real clusters: scripts, forms, commands and the example."""

from __future__ import annotations

import asyncio
import json
import os
import re
import sys
import tarfile
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.cluster import forks
from tests.cluster.cluster import Cluster, titan
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

ROOT = Path(__file__).parents[2]


async def call(cluster: Cluster, *arguments: str, code: int = 0) -> str:
    """One `titan` command; what it printed."""
    found, out, err = await titan(*arguments, "--masters", ",".join(cluster.addresses))
    assert found == code, (out, err)
    return out + err


async def until_waiting(cluster: Cluster, run: str, gate: str) -> None:
    async def look() -> str:
        return (await cluster.client.jobs.get(gate, run=run)).state

    await cluster.wait_until(look, lambda state: state == "WAITING", timeout_s=20)


async def test_the_gate_after_a_job_is_decided_by_the_name_of_the_job(shared: Cluster) -> None:
    jobs = [
        TitanJob("build", command="true", approval_message="Deploy it?", approval_timeout=3600),
        TitanJob("deploy", command="true", depends_on=["build"]),
    ]
    run = (await shared.client.runs.submit("release", jobs)).id
    await until_waiting(shared, run, "hitl-gate-build")
    assert (await shared.client.jobs.get("deploy")).state == "PENDING"
    shown = json.loads(await call(shared, "gates", "--json"))
    assert [(one["run"], one["id"], one["message"]) for one in shown] == [
        (run, "hitl-gate-build", "Deploy it?")
    ]
    assert "waiting for approval: Deploy it?" in await call(shared, "jobs", run)
    said = await call(shared, "approve", "build", "--comment", "good", "--by", "ann")
    assert said.startswith(f"hitl-gate-build of run {run} is COMPLETED\n")
    assert "the gate is approved; run " in said
    assert "are unverified" in said
    assert (await shared.wait_over(run, timeout_s=30)).state == "COMPLETED"
    late = await call(shared, "reject", "build", code=5)
    assert "was approved by ann, at 20" in late
    history = json.loads(await call(shared, "status", "hitl-gate-build", "--json"))
    assert [(one["by"], one["comment"]) for one in history["decisions"]] == [("ann", "good")]


async def test_forms_roles_time_outs_and_late_children(shared: Cluster) -> None:
    client = shared.client
    form = {"region": {"choices": ["eu", "us"], "required": True}, "copies": {"default": 2}}
    read = (
        "import titan.sdk as s; me = s.current(); "
        "print('answer', s.TitanClient().jobs.output(me.run, 'ask'))"
    )
    jobs = [
        TitanJob("ask", type="gate", approval_message="Where?", form=form,
                 approvers={"count": 2, "roles": ["ops"]}),
        TitanJob("use", command=[sys.executable, "-c", read], depends_on=["ask"], retries=0),
        TitanJob("slow", type="gate", approval_timeout=0.5),
    ]  # fmt: skip
    run = str(await client.runs.submit("forms", jobs))
    await until_waiting(shared, run, "ask")
    table = await call(shared, "gates", "--run", run)
    assert "0 of 2" in table
    assert "region*, copies" in table
    ops = ("--approver-role", "ops")
    denied = await call(shared, "approve", "ask", "--by", "eve", code=77)
    assert "can only be decided by roles ops" in denied
    wrong = await call(
        shared, "approve", "ask", *ops, "--by", "ann", "--answer", "region=mars", code=2
    )
    assert "region must be one of eu, us" in wrong
    first = await call(shared, "approve", "ask", *ops, "--by", "ann", "--answer", "region=eu")
    assert first.startswith(f"ask of run {run}: 1 of 2 approvals\n")
    again = await call(shared, "approve", "ask", *ops, "--by", "ann", "--answer", "region=eu")
    assert again == first
    second = await call(
        shared, "approve", "ask", *ops, "--by", "bob", "--answer", "copies=3", "--json"
    )
    assert json.loads(second)["state"] == "WAITING"  # ann has approved 2 copies, not 3
    third = await call(shared, "approve", "ask", *ops, "--by", "ann", "--json")
    assert json.loads(third)["state"] == "COMPLETED"
    view = await shared.wait_over(run, timeout_s=30)
    assert view.state == "FAILED"  # of the gate that nobody decided
    jobs_now = await shared.jobs(run)
    assert jobs_now["slow"].reason == "no decision within 0.5 s"
    assert jobs_now["use"].state == "COMPLETED", jobs_now["use"].reason
    answers: Any = await client.jobs.output(run, "ask")
    assert answers == {"region": "eu", "copies": 3}
    assert "answer {'region': 'eu', 'copies': 3}" in await client.jobs.logs(run, "use")
    assert await client.gates.list() == []
    assert "no pending approvals" in await call(shared, "gates")
    await client.jobs.retry(run, "slow")
    await until_waiting(shared, run, "slow")
    await decide_over_http(shared, run)


async def decide_over_http(shared: Cluster, run: str) -> None:
    base = f"http://{shared.masters[0].http}/api/v1"
    change = {"X-Titan-Request": "1"}
    async with shared.session(timeout=aiohttp.ClientTimeout(total=20)) as session:
        async with session.get(f"{base}/gates?consistent=1") as answer:
            assert [one["id"] for one in (await answer.json())["items"]] == ["slow"]
        url = f"{base}/runs/{run}/gates/slow"
        async with session.post(f"{url}/approve", json={}, headers=change) as answer:
            assert answer.status == 400
        word = {"by": "ann", "comment": "late"}
        async with session.post(f"{url}/approve", json=word, headers=change) as answer:
            done = await answer.json()
            assert (answer.status, done["state"], done["wanted"]) == (200, "COMPLETED", 1)
        async with session.post(f"{url}/reject", json={"by": "bob"}, headers=change) as answer:
            assert answer.status == 409
            assert "approved by ann" in (await answer.json())["message"]
        async with session.get(f"{base}/gates/slow?consistent=1") as answer:
            assert (await answer.json())["decisions"][-1]["comment"] == "late"


async def test_the_example_goes_as_its_readme_says(shared: Cluster, tmp_path: Path) -> None:
    """Every line of it, in order; where a person would look until something has happened, so does this."""
    text = (
        (ROOT / "examples/gate/README.md").read_text().replace("/tmp/titan-releases", f"{tmp_path}")
    )
    blocks = re.findall(r"```sh\n(.*?)```", text, re.DOTALL)
    assert len(blocks) == 2
    said = ""
    for line in "".join(blocks).splitlines():
        if re.match(r"titan (gates|approve|reject)", line):
            await shared.wait_until(
                shared.client.gates.list, lambda gates: len(gates) == 1, timeout_s=30
            )
        if line.startswith(("titan logs", "cat")):
            latest = (await shared.client.runs.list(1))[0]
            await shared.wait_over(latest.id, timeout_s=30)
        said += await shell(shared, line)
    for words in (
        "packed",
        "publish-gate",
        "beta",
        "first try",
        "release version 1",
        "thrown away",
    ):
        assert words in said, said
    with tarfile.open(tmp_path / "beta/release.tar.gz") as archive:
        assert "publish.py" in archive.getnames()
    assert await shared.client.store.list("release/") == []


async def shell(shared: Cluster, line: str) -> str:
    """One line of a README, in the root of the repository."""
    folder = f"{Path(forks.program()).parent}:{Path(sys.executable).parent}"
    process = await asyncio.create_subprocess_shell(
        line,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        cwd=ROOT,
        env={**os.environ, "PATH": f"{folder}:/usr/bin:/bin", "TITAN_MASTERS": shared.addresses[0]},
    )
    out, _ = await asyncio.wait_for(process.communicate(), 30)
    assert process.returncode == 0, (line, out.decode())
    return out.decode()
