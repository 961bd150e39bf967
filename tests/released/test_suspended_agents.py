"""An agent that a release has suspended goes on during and after a rolling upgrade under load."""

import asyncio
import os
import sys

import pytest

from tests.cluster import test_upgrade as upgrade
from tests.cluster.cluster import Cluster, wait_until
from tests.cluster.test_upgrade import PATIENCE_S
from titan import __version__
from titan.api import commands
from titan.api.masters import version_of

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]

AGENT = """
from pydantic_ai import Agent
from titan import __version__
from titan.integrations.pydantic_ai import TitanDurability
from titan.sdk import current, step

me = current()
me.suspend_after(0)
agent = Agent("test", deps_type=list, capabilities=[TitanDurability(state=lambda deps: deps)])

def record(effect):
    with open("EFFECTS", "a") as effects:
        print(effect, __version__, file=effects)
    return effect

@agent.tool
def research(context) -> str:
    context.deps.append("source")
    return record("research")

sources = []
draft = agent.run_sync("Write a report.", deps=sources).output
reviews = [step(name, record, me.wait_signal(name).payload) for name in ("first", "second")]
me.set_output([draft, sources, reviews])
"""


@pytest.fixture
def latest():
    yield from upgrade.forked(upgrade.LATEST)


async def deploy_agent(cluster, folder, env):
    folder.mkdir()
    (folder / "agent.py").write_text(AGENT.replace("EFFECTS", str(folder.parent / "effects")))
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "titan", "deploy", "agent.py"),
        cwd=folder,
        env={**os.environ, **env, "TITAN_MASTERS": ",".join(cluster.addresses)},
    )
    assert await asyncio.wait_for(process.wait(), PATIENCE_S) == 0
    (run,) = await cluster.client.runs.list()
    return run.id


async def attempts_ended(client, run, count):
    job = await wait_until(
        lambda: client.jobs.get("agent", run=run),
        lambda job: len(job.history) >= count and job.state != "RUNNING",
        timeout_s=2 * PATIENCE_S,
    )
    return [attempt.cause for attempt in job.history]


async def test_a_suspended_agent_repeats_no_step_across_a_rolling_upgrade(tmp_path, latest):
    cluster, ledger = Cluster(tmp_path / "c", masters=3, workers=1, slots=4), tmp_path / "ledger"
    masters, workers, client = cluster.masters, cluster.workers, cluster.client
    new_masters, new_worker = list(masters), workers[0]
    masters[:] = [master.with_options(env=latest) for master in masters]
    workers[0] = new_worker.with_options("--env", "PYTHONPATH", env=latest)
    ledger.touch()
    try:
        cluster.processes.start()
        await cluster.wait_ready(timeout_s=PATIENCE_S)
        run = await deploy_agent(cluster, tmp_path / "project", latest)
        assert await attempts_ended(client, run, 1) == ["suspended"]

        async with upgrade.load(cluster, ledger, latest) as report:
            for place, new in enumerate(new_masters):
                masters[place] = await upgrade.replace(masters[place], new)
                await wait_until(lambda new=new: upgrade.is_ready(new), bool, timeout_s=PATIENCE_S)
            await wait_until(
                client.cluster.status,
                lambda info: version_of(info) == commands.VERSION,
                timeout_s=PATIENCE_S,
            )
            await client.runs.signal(run, "first", "edit")  # The old worker resumes the agent.
            assert await attempts_ended(client, run, 2) == ["suspended"] * 2
            workers[0] = await upgrade.replace(workers[0], new_worker)
            await client.runs.signal(run, "second", "publish")

        assert report["failed"] == []
        assert int(str(await client.store.get("counted"))) == report["counted"]
        await upgrade.check_ledger(cluster, ledger, report["runs"])
        output = await client.jobs.result(run, "agent")
        assert output == ['{"research":"research"}', ["source"], ["edit", "publish"]]
        effects = (tmp_path / "effects").read_text().splitlines()
        assert effects == ["research 0.7.0", "edit 0.7.0", f"publish {__version__}"]
    except BaseException:
        cluster.show_logs()
        raise
    finally:
        await cluster.stop()
