"""The scenario that every pool provider must pass against its real server.

Three masters with TLS start without workers and run 1,000 jobs. The leader dies during the first launch,
and a busy worker is removed from outside. In the end nothing is left, and no launch token was in a command
line or log. Workers must run on this machine and be able to write to `/tmp`.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final, Protocol

import psutil
import pytest

from tests.cluster.cluster import titan, wait_until
from tests.cluster.pipelines import write_pipeline
from titan.api.workers import PoolView
from titan.cli.local import quiet_ports
from titan.sdk import AsyncClient

POOL: Final = "scenario"
LAUNCH_TOKEN: Final = re.compile(r"titan-join-worker-[0-9a-f]+-l\.")
PATIENCE_S: Final = 150


class Backend(Protocol):
    """The other system, seen without the provider."""

    provider: str
    options: dict[str, str]

    async def launches(self) -> list[str]:
        """The launch id of everything that it holds; a duplicate is listed twice."""

    async def remove(self, launch: str) -> None:
        """Remove a launch's worker as an administrator of that system would."""

    def logs(self) -> Iterable[Path]:
        """Files that must not contain a token. They may come and go."""


class TlsCluster:
    """Three masters as processes, and an admin's client."""

    client: AsyncClient

    def __init__(self, folder: Path, env: Mapping[str, str]) -> None:
        self.folder = folder
        self.crash_file = folder / "crash"
        self.addresses = [f"127.0.0.1:{port}" for port, _ in quiet_ports(3)]
        self.masters: list[asyncio.subprocess.Process] = []
        # A busy machine must not cause elections of its own.
        self._env = {
            **os.environ,
            "TITAN_RTT_BUDGET_MS": "200",
            **env,
            "CRASH_FILE": str(self.crash_file),
        }

    async def start(self, patch: pytest.MonkeyPatch) -> None:
        first = self.addresses[0]
        await self._start_master("--tls")

        async def invitation() -> Any:
            return re.search(r"titan-join-admin\S+", self.logs()[0].read_text())

        admin = (await wait_until(invitation, bool, timeout_s=60))[0]
        code, _, err = await titan("login", first, "--token", admin, "--username", "ann")
        assert code == 0, err
        (roots,) = (self.folder / "admin").rglob("roots.pem")
        patch.setenv("TITAN_CREDENTIALS", str(roots.parent))
        for _ in self.addresses[1:]:
            token = (await self.titan("tokens", "create", "master")).strip()
            await self._start_master("--join", first, token=token)
        self.client = AsyncClient(masters=self.addresses)
        await wait_until(
            self.client.cluster.status,
            lambda info: (
                sum(one.role != "down" and not one.is_learner for one in info.masters) == 3
            ),
            timeout_s=60,
        )

    async def _start_master(self, *options: str, token: str = "") -> None:
        number = len(self.masters)
        with (self.folder / f"master-{number}.log").open("wb") as log:
            process = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "tests.integrations.crashing_master", "node", *options,
                "--listen", self.addresses[number], "--http", "",
                "--data", str(self.folder / f"master-{number}"),
                stdout=log, stderr=log, cwd=Path(__file__).parents[2],
                env={**self._env, "TITAN_TOKEN": token},
            )  # fmt: skip
        self.masters.append(process)

    async def stop(self) -> None:
        if hasattr(self, "client"):
            await self.client.close()
        for master in self.masters:
            if master.returncode is None:
                master.kill()
            await master.wait()

    def logs(self) -> list[Path]:
        return sorted(self.folder.glob("master-*.log"))

    async def titan(self, *words: str, code: int = 0) -> str:
        """The output of a command against this cluster."""
        found, out, err = await titan(*words, "--masters", ",".join(self.addresses), timeout_s=60)
        assert found == code, err
        return out if code == 0 else err

    async def deploy(self, jobs: list[dict[str, Any]]) -> str:
        path = write_pipeline(self.folder / "pipeline.yaml", jobs)
        return (await self.titan("deploy", str(path))).split()[-1]

    async def pool(self, name: str = POOL) -> PoolView:
        return {pool.name: pool for pool in await self.client.pools.list()}[name]


@asynccontextmanager
async def tls_cluster(
    folder: Path, *, env: Mapping[str, str] | None = None
) -> AsyncIterator[TlsCluster]:
    """A running cluster whose masters also have the variables `env`. Prints its logs on failure."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(folder / "admin"))
        cluster = TlsCluster(folder, env or {})
        try:
            await cluster.start(patch)
            yield cluster
        except BaseException:
            for log in cluster.logs():
                sys.stderr.write(f"--- {log.name}\n{log.read_text()[-4000:]}\n")
            raise
        finally:
            await cluster.stop()


class Observer:
    """Samples the other system, command lines and logs while the scenario runs."""

    def __init__(self, cluster: TlsCluster, backend: Backend) -> None:
        self._cluster, self._backend = cluster, backend
        self.faults: set[str] = set()
        self.workers: set[psutil.Process] = set()

    async def run(self) -> None:
        while True:
            await self.look()
            await asyncio.sleep(0.5)

    async def look(self) -> None:
        counts = Counter(await self._backend.launches())
        self.faults |= {f"{name} exists {n} times" for name, n in counts.items() if n > 1}
        for process in psutil.process_iter(["cmdline"]):
            words = process.info["cmdline"] or []
            if LAUNCH_TOKEN.search(" ".join(words)):
                self.faults.add(f"a token in the command line of {words[0]}")
            if "--launch" in words and counts.keys() & words:
                self.workers.add(process)
        for path in (*self._cluster.logs(), *self._backend.logs()):
            try:
                if LAUNCH_TOKEN.search(path.read_text(errors="replace")):
                    self.faults.add(f"a token in {path}")
            except FileNotFoundError:
                pass

    async def survivors(self) -> list[psutil.Process]:
        return [one for one in self.workers if _is_alive(one)]


def _is_alive(process: psutil.Process) -> bool:
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


async def run_scenario(
    folder: Path, backend: Backend, *, env: Mapping[str, str] | None = None, **settings: Any
) -> None:
    """Run it on a new cluster. `settings` override arguments of `set_pool`."""
    async with tls_cluster(folder, env=env) as cluster:
        await exercise(cluster, backend, **settings)


async def exercise(
    cluster: TlsCluster, backend: Backend, *, jobs: int = 1000, **settings: Any
) -> None:
    """Run it on a cluster without workers and pools, which loses one master."""
    client, observer = cluster.client, Observer(cluster, backend)
    assert await client.workers.list() == []
    assert await backend.launches() == []
    pool = {"slots": 2, "max": 2, "idle_s": 3, "cooldown_s": 1} | settings
    await client.pools.set(POOL, provider=backend.provider, options=backend.options, **pool)
    watching = asyncio.create_task(observer.run())
    try:
        with tempfile.TemporaryDirectory(prefix="titan-scenario-", dir="/tmp") as name:
            Path(name).chmod(0o777)
            await _run_jobs(cluster, backend, Path(name), count=jobs)
        await wait_until(backend.launches, lambda left: left == [], timeout_s=PATIENCE_S)
        await wait_until(observer.survivors, lambda left: left == [], timeout_s=30)
        await client.pools.delete(POOL)
        await wait_until(client.pools.list, lambda pools: pools == [], timeout_s=30)
        assert not watching.done(), watching.exception()
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
    await observer.look()
    assert observer.workers, "no worker's command line was examined"
    assert observer.faults == set()
    assert {worker.state for worker in await client.workers.list()} <= {"lost"}


async def _run_jobs(cluster: TlsCluster, backend: Backend, marks: Path, *, count: int) -> None:
    client = cluster.client
    cluster.crash_file.touch()
    # The first job holds its worker until that is removed, and passes on the next one.
    hold = f"test -e {marks}/held || {{ touch {marks}/held; sleep 600; }}"
    jobs = [{"id": "hold", "command": hold}]
    for number in range(count):
        command = f"echo {number} >> {marks}/done"
        jobs.append({"id": f"j{number}", "command": command, "depends_on": ["hold"]})
    run = await cluster.deploy(jobs)

    async def exit_codes() -> Any:
        return [one.returncode for one in cluster.masters], (await cluster.pool()).message

    await wait_until(exit_codes, lambda seen: -signal.SIGKILL in seen[0], timeout_s=PATIENCE_S)
    (first,) = await backend.launches()

    async def is_held() -> Any:
        return (marks / "held").exists(), (await cluster.pool()).message

    await wait_until(is_held, lambda seen: seen[0], timeout_s=PATIENCE_S)
    (worker,) = await client.workers.list()
    assert worker.name.endswith(first[-6:]), "the launch did not survive its leader"
    assert await backend.launches() == [first]

    await backend.remove(first)
    assert await client.runs.wait(run, timeout=PATIENCE_S * 2) == "COMPLETED"
    assert sorted(map(int, (marks / "done").read_text().split())) == list(range(count))
    assert worker.id not in {job.worker for job in await client.jobs.list(run)}
