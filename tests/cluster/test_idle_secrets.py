"""A function process does not outlive the secret that it holds."""

from __future__ import annotations

import asyncio
import importlib
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from tests.cluster.cluster import Cluster, kill, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
TASKS = """
import os, time
from pathlib import Path
from titan.sdk import task

def own_pid(gate: str = "") -> int:
    if gate:
        Path(gate + ".reached").touch()
        while not Path(gate).exists():
            time.sleep(0.02)
    return os.getpid()

@task(secrets=["KEY"], keep_warm="1d")
def with_key(gate: str = "") -> int:
    return own_pid(gate)

@task(secrets=["KEY"], keep_warm="1d", calls_per_process=4)
def overlapping(gate: str = "") -> int:
    return own_pid(gate)

@task(secrets=["OTHER"], keep_warm="1d")
def with_other() -> int:
    return own_pid()
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """The tasks, in a project of their own."""
    (folder := tmp_path / "project").mkdir()
    (folder / "holders.py").write_text(TASKS)
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(folder)
    yield
    sys.modules.pop("holders", None)


async def call(cluster: Cluster, name: str, *arguments: str) -> int:
    handle = await cluster.client.submit(
        getattr(importlib.import_module("holders"), name), *arguments
    )
    return await handle.result()


async def has_exited(pid: int) -> None:
    await wait_until(
        lambda: asyncio.to_thread(psutil.pid_exists, pid), lambda runs: not runs, timeout_s=20
    )


async def test_a_changed_secret_ends_only_the_idle_processes_that_hold_it(shared: Cluster) -> None:
    client = shared.client
    await client.secrets.set("OTHER", "other-value")
    await client.secrets.set("KEY", "first-value")
    bystander = await call(shared, "with_other")
    for change in (
        lambda: client.secrets.set("KEY", "second-value"),
        lambda: client.secrets.set("KEY", "second-value", pipelines=["*key*"]),
        lambda: client.secrets.delete("KEY"),
    ):
        holder = await call(shared, "with_key")
        assert await call(shared, "with_key") == holder
        await change()
        await has_exited(holder)
    assert await call(shared, "with_other") == bystander


@pytest.mark.parametrize("name", ["with_key", "overlapping"])
async def test_a_busy_process_finishes_its_call_and_then_exits(
    single: Cluster, tmp_path: Path, name: str
) -> None:
    await single.client.secrets.set("KEY", "first-value")
    await single.client.secrets.set("OTHER", "other-value")
    gate = tmp_path / "gate"
    witness = await call(single, "with_other")
    busy = asyncio.create_task(call(single, name, str(gate)))
    await wait_until(
        lambda: asyncio.to_thread((tmp_path / "gate.reached").exists), bool, timeout_s=30
    )
    await single.client.secrets.set("KEY", "first-value")
    await single.client.secrets.delete("OTHER")
    await has_exited(witness)  # The worker has learned of both changes by now.
    later = await call(single, name)
    gate.touch()
    assert await busy != later
    await has_exited(await busy)


async def test_a_worker_that_was_disconnected_catches_up(single: Cluster) -> None:
    (master,), (worker,) = single.masters, single.workers
    await single.client.secrets.set("KEY", "first-value")
    holder = await call(single, "with_key")
    worker.send(signal.SIGSTOP)
    kill(master)
    master.start()
    await single.client.secrets.delete("KEY")
    assert psutil.pid_exists(holder)
    worker.send(signal.SIGCONT)
    await has_exited(holder)
