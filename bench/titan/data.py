"""W1 to W4: functions and jobs that carry data. Seconds, and MiB left on the masters' disks.

One case alone: `python -m bench.titan.data W1 '{"mib": 100}'`. Other sizes are `is_safe` (TLS),
`transient` and, for W2, `put`.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from bench import file_chain, program
from bench.peers import floor
from bench.titan.cluster import BenchCluster, bench_cluster, has_workers, versions
from titan.sdk import AsyncClient, TitanClient, TitanJob, pipeline, task

sys.path.insert(0, str(Path(__file__).parent / "work"))  # as a user's project is
import arrays

PATIENCE_S = 1800
SETTLE_S = 0.5  # the third copy of a blob is written after the run has finished
Sizes = Mapping[str, Any]
Case = Callable[[TitanClient, Sizes], float]


def _options(sizes: Sizes) -> dict[str, Any]:
    """Of the calls and jobs whose results are intermediates."""
    return {"transient": True} if sizes.get("transient") else {}


def _calls(client: TitanClient, workload: arrays.Workload, sizes: Sizes) -> float:
    tasks = {one: task(one) for one in arrays.FUNCTIONS}
    tasks |= {one: tasks[one].options(**_options(sizes)) for one in (arrays.make, arrays.bump)}
    system = arrays.System(lambda function, *args: tasks[function](*args), client.put)

    def run(one: arrays.Workload, sized: Sizes) -> arrays.Graph:
        with pipeline(one.__name__) as graph:
            nodes, correct = one(system, sized)
        found = client.runs.results(graph.submit(client), nodes, PATIENCE_S)
        return [found[node.id] for node in nodes], correct

    return arrays.seconds(run, workload, sizes)


def _files(client: TitanClient, sizes: Sizes) -> float:
    commands = file_chain.commands(sizes["mib"])
    commands[-1] += (
        f"; test $(stat -c %s f{len(commands) - 1}) = {file_chain.last_size(sizes['mib'])}"
    )
    jobs = [
        TitanJob(
            f"j{n}",
            command=command,
            depends_on=[f"j{n - 1}"] if n else [],
            artifacts={"out": [f"f{n}"], "in": [f"j{n - 1}:f{n - 1}"] if n else []},
            **_options(sizes),
        )
        for n, command in enumerate(commands)
    ]
    time.sleep(sizes.get("rest_s", 0))
    start = time.perf_counter()
    run = client.runs.submit("files", jobs)
    assert run.wait(PATIENCE_S) == "COMPLETED", client.jobs.list(run.id)
    return time.perf_counter() - start


def _shell(_client: TitanClient, sizes: Sizes) -> float:
    """Like Titan's jobs, it starts after a cluster has taken the machine's most recently used memory."""
    return floor.shell(sizes)["s"]


def _masters_mib(cluster: BenchCluster) -> float:
    size = 0
    for path in cluster.local.data.glob("master*/**/*"):
        with contextlib.suppress(FileNotFoundError):
            size += path.stat().st_size if path.is_file() else 0
    return size / 2**20


def _figures(cluster: BenchCluster, case: Case, sizes: Sizes) -> program.Figures:
    with TitanClient(cluster.addresses) as client:
        _calls(client, arrays.warm_up, {**sizes, "rest_s": 0})
        before = _masters_mib(cluster)
        took_s = case(client, sizes)
    left = -1.0
    while left != (left := _masters_mib(cluster)):
        time.sleep(SETTLE_S)
    return {"s": took_s, "masters_mib": left - before}


async def _measure(case: Case, sizes: Sizes) -> program.Figures:
    async with bench_cluster(is_safe=sizes.get("is_safe", False)) as cluster:
        async with AsyncClient(cluster.addresses) as client:
            await has_workers(client)
        return await asyncio.to_thread(_figures, cluster, case, sizes)


def _of_calls(workload: arrays.Workload) -> Case:
    return lambda client, sizes: _calls(client, workload, sizes)


def _on_cluster(case: Case) -> program.Measure:
    return lambda sizes: asyncio.run(_measure(case, sizes))


if __name__ == "__main__":
    cases = {name: _of_calls(one) for name, one in arrays.WORKLOADS.items()} | {"W4": _files}
    cases["W4-shell"] = _shell
    program.main({name: _on_cluster(case) for name, case in cases.items()}, versions=versions)
