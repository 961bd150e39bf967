"""A master's CPU time for each call of a large repair: `python -m bench.titan.repairs [--calls N]`.

One master without workers takes detached calls, 100 at a time. They then get new code, are cancelled and
are rerun. All but about 10,000 are archived between the last two, which the cancellation's time includes.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
from collections.abc import Awaitable
from pathlib import Path

import psutil

from bench.titan.cluster import bench_cluster
from titan.api.runs import SubmitRun
from titan.ids import JobId, new_run_id
from titan.sdk import AsyncClient
from titan.spec.model import JobSpec

AT_ONCE = 100
IDLE_SHARE = 0.05  # of a core
WAIT_S = 10


async def measure(calls: int, project: Path) -> None:
    async with (
        bench_cluster(masters=1, workers=0) as cluster,
        AsyncClient(cluster.addresses, deadline_s=600) as client,
    ):
        master = psutil.Process(cluster.local.masters[0].pid)

        async def share_during(seconds: float) -> float:
            master.cpu_percent()
            await asyncio.sleep(seconds)
            return float(master.cpu_percent()) / 100

        async def timed(title: str, work: Awaitable[object]) -> None:
            before_s = sum(master.cpu_times()[:2])
            await work
            while await share_during(1) > IDLE_SHARE:
                pass
            each_ms = 1000 * (sum(master.cpu_times()[:2]) - before_s) / calls
            task, (namespace,) = await client.tasks.get("mail"), await client.namespaces.list()
            after = f"{task.waiting} waiting, {namespace.archived_runs} archived"
            print(f"{title:10}{each_ms:.2f} ms per call; then {after}", flush=True)

        bundle = (await client._code(await client.runs.submit_yaml(project / "p.yaml"))).bundle
        jobs, todo = (JobSpec(id=JobId("mail"), argv=(b"true",)),), iter(range(calls))

        async def submit() -> None:
            for _ in todo:
                await client._write(
                    SubmitRun(
                        run=new_run_id(), name="mail", jobs=jobs, bundle=bundle, is_detached=True
                    )
                )

        await timed("submit", asyncio.gather(*(submit() for _ in range(AT_ONCE))))
        print(f"waiting   {await share_during(WAIT_S):.1%} of a core")
        (project / "fix.py").write_text("FIXED = True\n")
        await timed("new code", client.runs.repair(task="mail", code=project))
        await timed("cancel", client.runs.repair(task="mail", action="cancel"))
        await timed("rerun", client.runs.repair(task="mail", calls="cancelled"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=100_000)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "p.yaml").write_text("name: p\njobs: [{id: a, command: 'true'}]\n")
        Path(folder, "fix.py").write_text("FIXED = False\n")
        asyncio.run(measure(parser.parse_args().calls, Path(folder)))


if __name__ == "__main__":
    main()
