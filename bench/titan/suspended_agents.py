"""Suspended agents are moved to fixed code and approved, and the leader is killed during each of the two.

    python -m bench.titan.suspended_agents --agents 1000

Each model request and refund appends a line to a ledger. The exit code is 1 unless every agent completes,
and the ledger has each of its effects exactly once, with the refund of the fixed code.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Final

import uvloop

from bench.titan.cluster import BenchCluster, bench_cluster, has_workers
from titan.sdk import AsyncClient, TitanClient
from titan.testing import replay

AGENT: Final = Path(__file__).with_name("work") / "refund_agent.py"
EFFECTS: Final = ("model 1", "refund 500 cents", "model 3")
PATIENCE_S: Final = 300.0  # of a request
AGENT_S_MAX: Final = 10.0  # for one attempt, which imports the framework
SUBMIT: Final = """
import sys
from refund_agent import settle
for order in range(int(sys.argv[1])):
    settle.submit(order, sys.argv[2])
"""


async def python(cluster: BenchCluster, project: Path, *words: str) -> None:
    env = os.environ | {"TITAN_MASTERS": ",".join(cluster.addresses)}
    command = [sys.executable, *words]
    await asyncio.to_thread(subprocess.run, command, cwd=project, env=env, check=True)


async def kill_leader(cluster: BenchCluster) -> None:
    leader = await cluster.leader(timeout_s=PATIENCE_S)
    cluster.master(leader).kill()
    await cluster.leader(unlike=leader, timeout_s=PATIENCE_S)
    cluster.master(leader).start()


async def at_rest(client: AsyncClient, runs: list[str], *, attempts: int) -> Counter[str]:
    """Wait until each agent has ended, or is suspended after so many attempts, and count the states."""
    states = Counter[str]()
    deadline_s = time.monotonic() + PATIENCE_S + AGENT_S_MAX * len(runs)
    for run in runs:
        while True:
            agent = (await client.jobs.list(run))[0]
            is_suspended = agent.attempts >= attempts and agent.reason.startswith("suspended")
            if is_suspended or agent.ended_ms or time.monotonic() > deadline_s:
                break
            await asyncio.sleep(0.5)
        states["suspended" if is_suspended else agent.state] += 1
    return states


async def trial(cluster: BenchCluster, client: AsyncClient, home: Path, *, agents: int) -> bool:
    project, ledger, began_s = home / "project", home / "ledger", time.monotonic()
    project.mkdir()
    code = Path(shutil.copy(AGENT, project))

    def say(phase: str, states: Counter[str]) -> None:
        print(f"{time.monotonic() - began_s:6.0f} s  {phase}: {dict(states)}", flush=True)

    await python(cluster, project, "-c", SUBMIT, str(agents), str(ledger))
    runs = [str(run.id) for run in reversed(await client.runs.list(agents))]
    say("asked", await at_rest(client, runs, attempts=1))

    code.write_text(code.read_text().replace("* 1000", "* 100"))
    with TitanClient(cluster.addresses) as reader:
        await asyncio.to_thread(replay, runs[0], project=project, client=reader)
    repair = "repair", "--task", "settle", "--code", ".", "--yes"
    await python(cluster, project, "-m", "titan", *repair)
    await kill_leader(cluster)
    say("moved", await at_rest(client, runs, attempts=2))

    for number, run in enumerate(runs):
        for gate in await client.gates.list(run):
            await client.gates.approve(gate)
        if number == agents // 2:
            await kill_leader(cluster)
    say("approved", states := await at_rest(client, runs, attempts=sys.maxsize))

    found = Counter(ledger.read_text().splitlines())
    wanted = Counter(f"{order} {effect}" for order in range(agents) for effect in EFFECTS)
    extra, missing = (found - wanted).total(), (wanted - found).total()
    print(f"effects: {found.total()}; repeated or wrong: {extra}; missing: {missing}")
    return found == wanted and states == {"COMPLETED": agents}


async def on_cluster(agents: int) -> bool:
    with tempfile.TemporaryDirectory() as home:
        async with (
            bench_cluster(workers=1, slots=2) as cluster,
            AsyncClient(cluster.addresses, deadline=PATIENCE_S) as client,
        ):
            await has_workers(client, timeout_s=PATIENCE_S)
            return await trial(cluster, client, Path(home), agents=agents)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--agents", type=int, default=1000)
    sys.exit(0 if uvloop.run(on_cluster(parser.parse_args().agents)) else 1)


if __name__ == "__main__":
    main()
