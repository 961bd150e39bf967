"""Clusters of real processes for tests: started by the command line, killed by signals.

A kill asserts that the process died. Waiting is for a condition, and says what it last saw when it
gives up. Whatever happens, nothing is left running.
"""

from __future__ import annotations

import asyncio
import copy
import os
import signal
import socket
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import IO, Any

import aiohttp

from tests.cluster import forks
from titan.api.jobs import JobView
from titan.api.runs import RunView
from titan.api.workers import WorkerView
from titan.cli import local
from titan.cli.local import LocalCluster, quiet_ports
from titan.sdk import AsyncClient

Look = Callable[[], Awaitable[Any]]
NO_ENGINE = ("--container-engine", "none")  # a worker begins by asking its engine for leftovers
# Heartbeats and the lag meter are much of what idle masters cost, and with the default round-trip
# budget a busy machine causes elections.
CALM = {"TITAN_RTT_BUDGET_MS": "40", forks.LAG_PERIOD_S: "0.25"}


def _service_ports() -> str:
    """Clusters know nothing of each other's services, so each parallel test process has its own range."""
    first = 30_000 + 100 * (
        int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % 10
    )
    return f"{first}-{first + 99}"


class Member(local.Member):
    """A master or worker that starts as a fork."""

    def start(self) -> None:
        with self.log.open("ab") as log:
            self._process = forks.spawn(
                self._arguments, stdout=log, stderr=log, env={**CALM, **os.environ, **self._env},
                name=self.name, dies_with_tests=True,
            )  # fmt: skip


class Cluster:
    """Masters and workers as processes, with a client."""

    def __init__(
        self,
        data: Path,
        *,
        masters: int,
        workers: int,
        slots: int,
        ports: list[tuple[int, int]] | None = None,
    ) -> None:
        self.data = data
        self.processes = LocalCluster(
            data, masters=masters, workers=workers, slots=slots, ports=ports or quiet_ports(masters)
        )
        for member in self.processes.members:
            member.__class__ = Member
        options = ("--service-ports", _service_ports(), *NO_ENGINE)
        self.workers[:] = [one.with_options(*options) for one in self.workers]
        self.client = AsyncClient(masters=self.addresses)

    def in_namespace(self, namespace: str) -> Cluster:
        """The same processes with a new client, which the caller closes."""
        made = copy.copy(self)
        made.client = AsyncClient(masters=self.addresses, namespace=namespace)
        return made

    @property
    def addresses(self) -> tuple[str, ...]:
        """Of all masters."""
        return self.processes.addresses

    @property
    def masters(self) -> list[Member]:
        return self.processes.masters

    @property
    def workers(self) -> list[Member]:
        return self.processes.workers

    # --- life ---------------------------------------------------------------------------------

    async def start(self) -> None:
        """Start everyone and wait until a leader serves and all workers are there."""
        self.processes.start()
        await self.wait_ready()

    async def wait_ready(self, *, timeout_s: float = 20) -> None:
        async def look() -> Any:
            dead = [member.name for member in self.processes.dead()]
            assert not dead, f"{dead} ended while starting"
            return [worker.state for worker in await self.list_workers()]

        await self.wait_until(
            look, lambda states: states.count("online") == len(self.workers), timeout_s=timeout_s
        )
        await self.client._session.transport.cluster_version()

    async def wait_http(self) -> None:
        """Until every master serves HTTP. Workers can be online before the slowest master does."""
        await self.wait_until(
            self.client.cluster.status, lambda _: all(map(_serves_http, self.masters)), timeout_s=20
        )

    async def wait_whole(self) -> None:
        """Until every master serves HTTP and follows the leader, so that any one may die."""
        await self.wait_http()
        await self.wait_until(
            self.client.cluster.status,
            lambda info: info.leader and all(one.role != "down" for one in info.masters),
            timeout_s=20,
        )

    async def stop(self) -> None:
        """End everything, by force where it must be; leaves no process."""
        await self.client.close()
        for member in self.processes.members:
            if member.is_alive:
                member.send(signal.SIGCONT)
        await asyncio.to_thread(self.processes.stop)
        assert not any(member.is_alive for member in self.processes.members)

    # --- faults -------------------------------------------------------------------------------

    async def leader(self, *, unlike: str = "", timeout_s: float = 15) -> Member:
        """The master that leads now, as a master sees it that knows another leader than `unlike`."""
        info = await self.wait_until(
            self.client.cluster.status,
            lambda info: info.leader not in ("", unlike),
            timeout_s=timeout_s,
        )
        return next(member for member in self.masters if member.address == info.leader)

    async def kill_leader(self) -> Member:
        """SIGKILL to the leader."""
        return kill(await self.leader())

    async def kill_worker(self, index: int = 0) -> Member:
        """SIGKILL to a worker."""
        return kill(self.workers[index])

    def kill_all_masters(self) -> None:
        """SIGKILL to every master at once."""
        for member in self.masters:
            member.send(signal.SIGKILL)
        for member in self.masters:
            kill(member)

    def pause(self, member: Member) -> None:
        """SIGSTOP: alive, silent."""
        assert member.is_alive
        member.send(signal.SIGSTOP)

    def resume(self, member: Member) -> None:
        """The end of a pause."""
        member.send(signal.SIGCONT)

    # --- looking ------------------------------------------------------------------------------

    def session(self, **options: Any) -> aiohttp.ClientSession:
        """For HTTP requests in the client's namespace."""

        async def in_namespace(request: aiohttp.ClientRequest, send: Any) -> aiohttp.ClientResponse:
            request.url = request.url.update_query(namespace=self.client.namespace)
            return await send(request)

        return aiohttp.ClientSession(middlewares=[in_namespace], **options)

    async def run_view(self, run: str) -> RunView:
        return await self.client.runs.get(run)

    async def jobs(self, run: str) -> dict[str, JobView]:
        """The jobs of a run by id."""
        return {str(job.id): job for job in await self.client.jobs.list(run)}

    async def list_workers(self) -> list[WorkerView]:
        return await self.client.workers.list()

    async def wait_over(self, run: str, *, timeout_s: float) -> RunView:
        """Until every job of the run has ended."""
        view: RunView = await self.wait_until(
            lambda: self.run_view(run), lambda view: view.over, timeout_s=timeout_s
        )
        return view

    async def wait_until(
        self, look: Look, is_enough: Callable[[Any], bool], *, timeout_s: float
    ) -> Any:
        """What `look` returned once `is_enough` of it; errors of a look count as not enough."""
        return await wait_until(look, is_enough, timeout_s=timeout_s)

    def show_logs(self) -> None:
        """The ends of all logs, for the report of a failed test."""
        for member in self.processes.members:
            state = "alive" if member.is_alive else f"ended {member.exit_code}"
            sys.stderr.write(f"--- {member.name} ({state})\n{member.last_words(lines=40)}\n")


def kill(member: Member) -> Member:
    """SIGKILL; asserts that the process is gone."""
    member.kill()
    assert not member.is_alive
    assert member.exit_code == -signal.SIGKILL, member.exit_code
    return member


@asynccontextmanager
async def running(
    made: Cluster, *, has_failed: Callable[[], bool] = lambda: False
) -> AsyncIterator[Cluster]:
    """The cluster, ready; its logs are shown when it fails, or when its test `has_failed`."""
    try:
        await made.start()
        yield made
    except AssertionError:
        made.show_logs()
        raise
    finally:
        if has_failed():
            made.show_logs()
        await made.stop()


async def wait_until(look: Look, is_enough: Callable[[Any], bool], *, timeout_s: float) -> Any:
    """Look again and again until it is enough; `AssertionError` with the last observation otherwise."""
    begun = time.monotonic()
    deadline = begun + timeout_s
    last: object = "nothing yet"
    while time.monotonic() < deadline:
        try:
            async with asyncio.timeout(max(0.1, deadline - time.monotonic())):
                last = await look()
            if is_enough(last):
                return last
        except AssertionError:
            raise
        except Exception as error:
            last = error
        # Each look costs both sides CPU time, so a long wait looks less often.
        await asyncio.sleep(min(max(0.02, (time.monotonic() - begun) / 15), 0.15))
    raise AssertionError(f"not so after {timeout_s} s; last seen: {last!r}")


async def titan(
    *arguments: str,
    timeout_s: float = 30,
    env: dict[str, str] | None = None,
    cwd: Path | None = None,
) -> tuple[int, str, str]:
    """Run one `titan` command as a process; its exit code, stdout and stderr."""
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        variables = {**os.environ, **(env or {})}
        process = forks.Process(
            forks.spawn(arguments, stdout=out, stderr=err, env=variables, cwd=cwd)
        )
        try:
            code = await asyncio.wait_for(process.wait(), timeout_s)
        except TimeoutError:
            raise AssertionError(
                f"titan {arguments} still ran after {timeout_s} s\n{written(out)}\n{written(err)}"
            ) from None
        finally:
            process.kill()
            await process.wait()
        return code, written(out), written(err)


def written(file: IO[bytes]) -> str:
    """All that a process has written to the file."""
    file.seek(0)
    return file.read().decode()


def _serves_http(master: Member) -> bool:
    host, _, port = master.http.rpartition(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


def without_default_cluster(folder: Path) -> dict[str, str]:
    """Return the variables with which a command finds nobody at the default address."""
    address, script = f"127.0.0.1:{quiet_ports(1)[0][0]}", folder / "no-default-cluster"
    script.write_text(f"import titan.sdk.transport.discovery as d; d.DEFAULT_LISTEN = {address!r}")
    return {forks.SCRIPT: str(script)}
