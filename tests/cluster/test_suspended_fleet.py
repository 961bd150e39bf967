"""Suspended agents take fixed code and are approved, through the loss of the leader."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.cluster.cluster import titan, wait_until
from tests.sizes import LONG

AGENTS, PATIENCE_S = (1000, 1800) if LONG else (3, 90)
pytestmark = [pytest.mark.cluster, pytest.mark.timeout(3 * PATIENCE_S)]

AGENT = """
import os
from titan.sdk import current, step

def effect(name):
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(f"{current().run} {name}\\n")

def agent():
    step("model", effect, "model")
    if current().request_approval("refund", {"amount": 5}, suspend_after=0):
        step("refund", effect, "wrong-refund")
"""
PIPELINE = """
name: support
jobs:
  - {id: agent, function: "agent.py:agent", env: {LEDGER: %s}}
"""


async def test_suspended_agents_take_fixed_code_and_repeat_no_effect(cluster, tmp_path):
    client, project, ledger = cluster.client, tmp_path / "project", tmp_path / "ledger"
    project.mkdir()
    (project / "support.yaml").write_text(PIPELINE % ledger)

    async def command(*words):
        env = {"TITAN_MASTERS": ",".join(cluster.addresses)}
        code, _, err = await titan(*words, env=env, cwd=project, timeout_s=PATIENCE_S)
        assert code == 0, err

    async def release(source):
        (project / "agent.py").write_text(source)
        await command("pipelines", "save", "support.yaml")

    async def suspended(run, *, times):
        await wait_until(
            lambda: client.jobs.get("agent", run=run),
            lambda job: sum(one.cause == "suspended" for one in job.history) == times,
            timeout_s=PATIENCE_S,
        )

    await release(AGENT)
    runs = [await client.pipelines.run("support") for _ in range(AGENTS)]
    for run in runs:
        await suspended(run, times=1)
    await release(AGENT.replace("wrong-refund", "refund"))
    await command("repair", "--pipeline", "support", "--latest")
    assert not (await cluster.kill_leader()).is_alive
    await suspended(runs[0], times=2)
    for run in runs:
        [gate] = await client.gates.list(run)
        await client.gates.approve(gate)
    assert Counter([await run.wait(PATIENCE_S) for run in runs]) == {"COMPLETED": AGENTS}
    expected = [f"{run.id} {effect}" for run in runs for effect in ("model", "refund")]
    assert sorted(ledger.read_text().splitlines()) == sorted(expected)
