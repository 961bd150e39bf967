"""What `test_slurm.py` runs beside a private Slurm."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

from tests.cluster.cluster import wait_until
from tests.integrations import slurm_server
from tests.integrations.pool_scenario import TlsCluster, run_scenario, tls_cluster
from titan.api.blockers import BlockerKind

PATIENCE_S = 150


async def slurm(*command: str) -> str:
    return await asyncio.to_thread(slurm_server.slurm, *command)


async def queue() -> list[str]:
    """The names of the jobs that have not ended."""
    return (await slurm("squeue", "--all", "--noheader", "--format=%j")).split()


async def until(look: Callable[[], Awaitable[Any]], is_enough: Callable[[Any], Any]) -> Any:
    async def slowly() -> Any:
        await asyncio.sleep(0.5)
        return await look()

    return await wait_until(slowly, is_enough, timeout_s=PATIENCE_S)


async def until_message(cluster: TlsCluster, pool: str, text: str) -> None:
    await until(lambda: cluster.pool(pool), lambda view: text in view.message)


def scratch_folders() -> list[Path]:
    return list(slurm_server.folder().glob("titan-??????"))


class Backend:
    provider = "slurm"

    def __init__(self) -> None:
        self.options = {"partition": "main"}
        self.shown = slurm_server.folder() / "scontrol.log"

    async def launches(self) -> list[str]:
        await asyncio.sleep(0.3)
        self.shown.write_text(await slurm("scontrol", "--details", "show", "job"))
        return [name.rpartition(":")[2] for name in await queue()]

    async def remove(self, launch: str) -> None:
        (name,) = [name for name in await queue() if name.endswith(launch)]
        await slurm("scancel", f"--name={name}")

    def logs(self) -> Iterable[Path]:
        home = slurm_server.folder()
        return [*home.glob("*.log"), *home.glob(".local/state/titan/slurm/*/*/*.log")]


async def test_scenario(tmp_path: Path) -> None:
    assert os.getuid() != 0
    backend = Backend()
    await run_scenario(tmp_path, backend, time_limit_s=1800)
    assert "JobName=titan:" in backend.shown.read_text()
    assert any(path.name.startswith("l-") for path in backend.logs())
    assert scratch_folders() == []


async def test_queue(tmp_path: Path) -> None:
    async with tls_cluster(tmp_path) as cluster:
        run = await cluster.deploy([{"id": "a", "command": "true"}])
        await _failures_have_slurms_words(cluster, run)
        name = await _a_pending_job_outlives_the_registration_timeout(cluster, run)
        await _an_outage_ends_nothing(cluster, name)
        stranger = await _orphans_and_duplicates_are_cancelled(name)
        await cluster.client.runs.cancel(run)
        await until(queue, lambda names: names == [stranger])


async def _failures_have_slurms_words(cluster: TlsCluster, run: str) -> None:
    for option, words in (
        ("partition=nope", "Invalid partition name specified"),
        ("sbatch_args=--mem-per-cpu=99G", "Requested node configuration is not available"),
        ("titan=/no/titan", "/no/titan: No such file or directory"),
    ):
        await cluster.titan("pools", "set", "p", "--provider", "slurm", "--option", option)
        await until_message(cluster, "p", words)
        assert words in " ".join((await cluster.titan("pools")).split())
        await until(
            lambda: cluster.client.jobs.why(run, "a"), lambda why, words=words: words in str(why)
        )


async def _a_pending_job_outlives_the_registration_timeout(cluster: TlsCluster, run: str) -> str:
    await cluster.titan(
        "pools", "set", "p", "--provider", "slurm", "--option", "partition=short",
        "--time-limit", "1h", "--register-timeout", "15", "--idle-timeout", "3",
    )  # fmt: skip
    await until_message(cluster, "p", "PENDING (PartitionTimeLimit)")
    # This shows the message only after the autoscaler's next decision.
    await until(lambda: cluster.titan("why", run, "a"), lambda text: "PartitionTimeLimit" in text)
    (name,) = await queue()
    return name


async def _an_outage_ends_nothing(cluster: TlsCluster, name: str) -> None:
    await asyncio.to_thread(slurm_server.stop_controller)
    await until_message(cluster, "p", "Unable to contact slurm controller")
    await asyncio.to_thread(slurm_server.start_controller)
    pool = await until(lambda: cluster.pool("p"), lambda view: "Unable" not in view.message)
    assert (pool.failures, pool.queued) == (0, 1)
    assert [one.id for one in pool.launches] == [name.rpartition(":")[2]]
    assert await queue() == [name]


async def _orphans_and_duplicates_are_cancelled(name: str) -> str:
    """Returns the name of another cluster's job, which must stay."""
    stranger = "titan:0123456789abcdef:p:l-other"
    for other in (stranger, f"{name.rpartition(':')[0]}:l-orphan", name):
        await slurm("sbatch", "--hold", f"--job-name={other}", "--output=/dev/null", "--wrap=true")
    await until(queue, lambda names: sorted(names) == sorted([name, stranger]))
    return stranger


# It saves its checkpoint only when it is asked to stop, and needs longer than --stop-timeout for that.
RESUMES = """
test -e $TITAN_CHECKPOINT_DIR/saved && exit 0
trap 'sleep 2; touch $TITAN_CHECKPOINT_DIR/saved; exit 1' TERM
sleep 600 & wait
"""


async def test_allocation(tmp_path: Path) -> None:
    async with tls_cluster(tmp_path) as cluster:
        client = cluster.client
        await cluster.titan(
            "pools", "set", "p", "--provider", "slurm", "--time-limit", "30s", "--idle-timeout", "2",
            "--resource", "memory_mb=700", "--resource", "gpus=1",
            "--option", "worker_args=--stop-timeout 1",
        )  # fmt: skip
        long = await cluster.deploy([{"id": "long", "command": "true", "timeout": "1h"}])
        run = await cluster.deploy([{"id": "a", "command": RESUMES, "retries": 0}])
        (worker,) = await until(client.workers.list, bool)
        offered = {name: worker.resources[name] for name in ("cpu_milli", "memory_mb", "gpus")}
        assert offered == {"cpu_milli": 1000, "memory_mb": 700, "gpus": 1}
        assert "left for jobs" in await cluster.titan("workers")

        assert await client.runs.wait(run, timeout=PATIENCE_S) == "COMPLETED"
        job = await client.jobs.get("a", run=run)
        assert [one.cause for one in job.history] == ["left", ""]
        await until(queue, lambda names: names == [])
        states = await slurm("squeue", "--noheader", "--states=all", "--format=%T")
        assert states.split() == ["COMPLETED", "COMPLETED"]
        assert scratch_folders() == []

        why = await client.jobs.why(long, "long")
        assert why.blockers[0].kind is BlockerKind.TIME_LIMIT
        assert "no worker of pool p is ever long enough" in why.text
        assert (await cluster.pool("p")).starting == 0


async def test_cancel(tmp_path: Path) -> None:
    async with tls_cluster(tmp_path) as cluster:
        client, began = cluster.client, tmp_path / "began"
        await cluster.titan(
            "pools", "set", "p", "--provider", "slurm", "--idle-timeout", "2",
            "--slots", "3", "--resource", "cpus=1",
        )  # fmt: skip
        # Children get the signal first, and the shell must still be there for its own.
        waits = f"mkdir -p {began}/$$; while :; do sleep 600 & wait; done"
        slow = RESUMES.replace("sleep 600 & wait", waits)
        commands = {"a": slow, "zero": slow.replace("sleep 2; touch", ": >").replace("t 1", "t 0")}
        commands["wrapped"] = f"echo a; ({slow}); echo b"
        jobs = [{"id": name, "command": line, "retries": 0} for name, line in commands.items()]
        run = await cluster.deploy(jobs)
        await until(lambda: asyncio.to_thread(lambda: len([*began.glob("*")]) == len(jobs)), bool)
        (name,) = await queue()
        await slurm("scancel", f"--name={name}")
        assert await client.runs.wait(run, timeout=PATIENCE_S) == "COMPLETED"
        for job in commands:
            assert [one.cause for one in (await client.jobs.get(job, run=run)).history] == [
                "left",
                "",
            ]
        await until(queue, lambda names: names == [])
        assert scratch_folders() == []
