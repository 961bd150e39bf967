"""Bad jobs and odd workers, seen from the masters: nothing they do is felt there."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.cluster.cluster import Cluster, titan
from tests.cluster.pipelines import deploy, write_pipeline
from tests.sizes import LONG
from titan.exec.app import Worker
from titan.exec.config import WorkerConfig
from titan.limits import MIB

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

OUTPUT_MIB = 1024 if LONG else 128
_HOURS_NS = 5 * 3600 * 1_000_000_000


async def test_huge_output_is_kept_and_costs_the_masters_nothing(
    single: Cluster, tmp_path: Path
) -> None:
    master = psutil.Process(single.masters[0].pid)
    jobs = [
        {"id": "kept", "command": f"head -c {OUTPUT_MIB}M /dev/zero", "retries": 0},
        {"id": "stopped", "command": "yes", "retries": 0, "limits": {"output": "100MiB"}},
    ]
    before = master.memory_info().rss
    path = write_pipeline(tmp_path / "loud.yaml", jobs)
    run = str(await single.client.runs.submit_yaml(path))
    most = before
    while not (await single.run_view(run)).over:
        most = max(most, master.memory_info().rss)
        await asyncio.sleep(0.05)
    found = await single.jobs(run)
    assert found["kept"].state == "COMPLETED", found
    (log,) = (single.data / "worker-1" / "logs" / run).glob("kept.*.log")
    assert log.stat().st_size == OUTPUT_MIB * MIB
    assert found["stopped"].state == "FAILED"
    assert "its limit of 100 MiB" in found["stopped"].reason
    assert most - before < 32 * MIB, f"{(most - before) // MIB} MiB more"


@contextlib.asynccontextmanager
async def worker_with_a_clock(
    cluster: Cluster, data: Path, clock_ns: Callable[[], int]
) -> AsyncIterator[Worker]:
    """A worker that believes another time, for jobs that want SKEWED."""
    worker = Worker(
        WorkerConfig(
            masters=cluster.addresses,
            data_dir=data,
            capabilities=("SKEWED",),
            slots=2,
            kill_grace_ms=200,
            wall_clock_ns=clock_ns,
        )
    )
    task = asyncio.create_task(worker.run(), name="worker with a wrong clock")
    try:
        yield worker
    finally:
        await worker.stop()
        await task


async def test_a_worker_whose_clock_is_hours_off_changes_no_result_and_no_timer(
    single: Cluster, tmp_path: Path
) -> None:
    for offset_ns in (_HOURS_NS, -_HOURS_NS):
        await jobs_with_timers(single, tmp_path, offset_ns)


async def jobs_with_timers(single: Cluster, tmp_path: Path, offset_ns: int) -> None:
    """Delays, back-offs and time-outs are of the masters and of clocks that only count."""
    jobs: list[dict[str, Any]] = [
        {"id": "plain", "command": "echo well"},
        {"id": "later", "command": "true", "delay": 0.3},
        {
            "id": "again",
            "command": "test $TITAN_ATTEMPT_NUMBER = 2",
            "retries": 1,
            "retry_backoff": 0.3,
        },
        {"id": "long", "command": "sleep 60", "timeout": 0.5},
    ]
    for job in jobs:
        job["requirement"] = "SKEWED"
    path = write_pipeline(tmp_path / "skewed.yaml", jobs)
    async with worker_with_a_clock(
        single, tmp_path / f"w{offset_ns}", lambda: time.time_ns() + offset_ns
    ):
        started = time.monotonic()
        run = str(await single.client.runs.submit_yaml(path))
        await single.wait_over(run, timeout_s=30)
        found = await single.jobs(run)
        log = await single.client.jobs.logs(run, "plain")
    assert time.monotonic() - started < 60, "a timer took its worker's word for the time"
    states = {name: job.state for name, job in found.items()}
    assert states == {
        "plain": "COMPLETED", "later": "COMPLETED", "again": "COMPLETED", "long": "FAILED"
    }  # fmt: skip
    assert found["again"].attempts == 2
    assert "timed out" in found["long"].reason
    assert "well" in str(log)


async def test_a_job_that_was_cancelled_before_it_began_has_an_empty_log(
    single: Cluster, tmp_path: Path
) -> None:
    """It waited on its worker behind others, which had been short so far."""
    path = tmp_path / "alike.yaml"
    short = [{"id": f"j{n}", "command": "true"} for n in range(60)]
    long = [{"id": f"j{n}", "command": f"echo {n}; sleep 30"} for n in range(6)]

    async def look() -> tuple[int, list[str]]:
        """Which jobs start first depends on how long each took in the first run."""
        live = [name for name, job in (await single.jobs(run)).items() if job.live]
        return len(live), [name for name in live if await single.client.jobs.logs(run, name)]

    for _ in range(5):  # a stall of the machine can make the short jobs look long
        await single.wait_over(await deploy(single, write_pipeline(path, short)), timeout_s=30)
        run = await deploy(single, write_pipeline(path, long))
        live, printed = await single.wait_until(look, lambda seen: len(seen[1]) == 2, timeout_s=20)
        await single.client.runs.cancel(run)
        await single.wait_over(run, timeout_s=20)
        if live > 2:
            break
    assert live > 2  # of two slots
    logs = {name: await single.client.jobs.logs(run, name) for name in await single.jobs(run)}
    begun = {name: text for name, text in logs.items() if text}
    assert begun == {name: f"{name[1:]}\n" for name in printed}
    assert set(logs) == {job["id"] for job in long}
    waited = next(name for name, text in logs.items() if not text)
    code, out, err = await titan(
        "logs", waited, "--run", run, "--masters", ",".join(single.addresses)
    )
    assert (code, out) == (0, ""), err
