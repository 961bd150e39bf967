"""Two PyTorch DDP trainings compete for two workers; each loses a worker, and the leader is killed.

`python -m bench.titan.trainings PYTHON`, where PYTHON has `torch`. Both must resume from their
checkpoints without a retry, and end with the weights of a training that nothing disturbed.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import sys
from pathlib import Path

from bench.titan.cluster import BenchCluster, bench_cluster, has_workers
from titan.errors import TitanError
from titan.sdk import AsyncClient, TitanJob

PATIENCE_S = 600
KILL_AT = "epoch 20:"  # a checkpoint has been published by then
SCRIPT = Path(__file__).parent / "work" / "train_ddp.py"


async def _submit(client: AsyncClient, name: str, *, python: str) -> str:
    job = TitanJob(
        "train",
        command=[python, "-m", "torch.distributed.run", str(SCRIPT)],
        nodes=2,
        retries=0,
        env={"GLOO_SOCKET_IFNAME": "lo", "OMP_NUM_THREADS": "1"},
    )
    return (await client.runs.submit(name, [job])).id


async def _next_victim(client: AsyncClient, runs: list[str]) -> str:
    while True:
        for run in runs:
            with contextlib.suppress(TitanError):
                log = await client.jobs.logs(run, "train")
                assert not (await client.jobs.get("train", run=run)).ended_ms, log
                if KILL_AT in log:
                    return run
        await asyncio.sleep(0.2)


async def _disturb(cluster: BenchCluster, client: AsyncClient, runs: list[str]) -> None:
    left = list(runs)
    for worker in cluster.local.workers:
        left.remove(run := await _next_victim(client, left))
        worker.kill()
        print(f"killed {worker.name} during {run}")
        if left:
            cluster.master(await cluster.leader()).kill()
            print("killed the leader")
        worker.start()


async def _weights(client: AsyncClient, run: str, *, is_resumed: bool) -> object:
    while not (job := await client.jobs.get("train", run=run)).ended_ms:
        await asyncio.sleep(0.5)
    logs = [await client.jobs.logs(run, "train", rank=rank) for rank in (0, 1)]
    assert job.state == "COMPLETED", (job, logs)
    starts = [int(epoch) for log in logs for epoch in re.findall(r"starts at epoch (\d+)", log)]
    weights = await client.jobs.output(run, "train")
    causes = [one.cause or "completed" for one in job.history]
    print(f"{run}: {causes}, ranks last started at epochs {starts}, weights {weights}")
    assert starts[0] == starts[1], "the ranks resumed from different checkpoints"
    assert (starts[0] > 0) == is_resumed
    return weights


async def main(python: str) -> None:
    async with (
        asyncio.timeout(PATIENCE_S),
        bench_cluster(workers=2, slots=1) as cluster,
        AsyncClient(cluster.addresses) as client,
    ):
        await has_workers(client)
        runs = [await _submit(client, name, python=python) for name in ("first", "second")]
        await _disturb(cluster, client, runs)
        found = [await _weights(client, run, is_resumed=True) for run in runs]
        calm = await _submit(client, "undisturbed", python=python)
        assert found == [await _weights(client, calm, is_resumed=False)] * 2
        print("both resumed, and their weights equal those of the undisturbed training")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
