"""`python -m chaos soak`: no process of a secure cluster grows with connections and runs.

The load comes in equal rounds, each with another leader, a new service, calls and `exec` sessions. Bounded
buffers fill during the first rounds, so growth is measured from the largest resident size in those.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import ssl
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import msgspec
import psutil

from chaos.control import Member
from chaos.joins import Broken
from chaos.network.base import free_ports
from chaos.secure import log_in, tokens_of
from titan.errors import TitanError
from titan.sdk import AsyncClient, TitanJob, task
from titan.wire.endpoint import dial
from titan.wire.handler import Refusing
from titan.wire.messages import ROLE_CLIENT, Hello, LeaderNamed, Message, Read, TransferLeadership

ROUNDS: Final = 20
WARM_UP_ROUNDS: Final = 6  # each master has led twice
GROWTH_MAX: Final = 0.05
RUNS_KEPT: Final = 200
SLOTS: Final = 8
AT_ONCE: Final = 40  # runs share log entries, and connections share turns of the loop
RUNS_PER_SESSION: Final = 100
RTT_BUDGET_MS: Final = 200  # the load leaves no core idle
STEP_TIMEOUT_S: Final = 120.0
MIB: Final = 1 << 20
# The Raft log is in memory too. Like retention, it must be at its limit when the warm-up ends.
_WITH_SHORT_LOG: Final = """
import functools, runpy
from titan.master.membership import local
local.RaftConfig = functools.partial(local.RaftConfig, snapshot_entries=1000, keep_entries=200)
runpy.run_module("titan.cli.main", run_name="__main__")
"""
_LIST_ONE_RUN: Final = msgspec.msgpack.encode({"?": "runs", "limit": 1})
_SERVER: Final = """
import os, socket
with socket.create_server(("", int(os.environ["TITAN_PORT"]))) as server:
    while True:
        server.accept()[0].close()
"""
_VISITS: Final = """
at=${TITAN_SERVICE_WEB#*//}
for _ in {1..50}; do mapfile < /dev/tcp/${at/://}; done
"""


class Soak:
    """One run under `home`. `sizes` has, for each round, the resident bytes by process."""

    def __init__(self, home: Path, *, say: Callable[[str], None]) -> None:
        self.sizes: list[Counter[str]] = []
        self._home = home
        self._say = say
        places = [f"127.0.0.1:{port}" for port in free_ports(6)]
        self._addresses, self._pages = places[:3], places[3:]
        self._members: list[Member] = []
        self._client: AsyncClient
        self._tls: ssl.SSLContext | None = None

    async def run(self, *, connections: int, runs: int) -> None:
        """Raises `Broken` if the cluster fails."""
        self._home.mkdir(parents=True)
        try:
            await self._found()
            async with AsyncClient(self._addresses) as self._client:
                await self._until(self._is_complete, "three voters and a worker")
                self._tls = self._client._session.transport._tls
                await self._client.cluster.retention.set(runs=RUNS_KEPT)
                for number in range(ROUNDS):
                    await self._round(number, _share(connections, number), _share(runs, number))
                    self._measure(number)
        finally:
            for member in reversed(self._members):
                await member.stop()

    def growth(self) -> dict[str, float]:
        """Of each process's largest size, from the warm-up to the rest."""
        early, late = self.sizes[:WARM_UP_ROUNDS], self.sizes[WARM_UP_ROUNDS:]
        return {
            name: max(one[name] for one in late) / max(one[name] for one in early) - 1
            for name in early[-1]
        }

    async def _found(self) -> None:
        first = self._master(0, "--tls")

        async def has_tokens() -> object:
            return tokens_of(first)

        await self._until(has_tokens, "the first master's tokens")
        tokens = tokens_of(first)
        assert tokens is not None
        await log_in(self._addresses[0], tokens.admin, home=self._home)
        for place in (1, 2):
            self._master(place, "--join", self._addresses[0], "--token", tokens.master)
        options = ["--masters", ",".join(self._addresses), "--token", tokens.worker]
        options += ["--slots", str(SLOTS), "--keep-logs", str(RUNS_KEPT)]
        options += ["--container-engine", "none"]
        self._start("worker", "-m", "titan.cli.main", "worker", *options)

    def _master(self, place: int, *options: str) -> Member:
        where = "--listen", self._addresses[place], "--http", self._pages[place]
        budget = "--rtt-budget", f"{RTT_BUDGET_MS}ms"
        program = "-c", _WITH_SHORT_LOG, "node"
        return self._start(f"master-{place + 1}", *program, *where, *budget, *options)

    def _start(self, name: str, *arguments: str) -> Member:
        command = [sys.executable, *arguments]
        env = {"TITAN_CREDENTIALS": "", "TITAN_RUN_AS": "root"}
        member = Member(name, command, home=self._home, env=env)
        member.start()
        self._members.append(member)
        return member

    async def _is_complete(self) -> bool:
        masters = (await self._client.cluster.status()).masters
        voters = [one for one in masters if not one.is_learner]
        return len(voters) == len(self._addresses) and bool(await self._client.workers.list())

    async def _round(self, number: int, connections: int, runs: int) -> None:
        leader = self._addresses[number % len(self._addresses)]
        await self._until(
            lambda: self._client._session.ask(TransferLeadership(address=leader), LeaderNamed),
            "a leader",
        )
        sessions = max(1, runs // RUNS_PER_SESSION)
        await self._use_a_service(sessions)
        await self._client.map(task(abs), range(sessions * SLOTS), progress=False)
        await _repeat(self._run_one, runs)
        await _repeat(self._insist, connections)

    async def _use_a_service(self, sessions: int) -> None:
        """Each session connects through the worker's proxy."""
        web = TitanJob("web", command=[sys.executable, "-c", _SERVER], type="SERVICE", port=0)
        user = TitanJob("user", command="sleep 3600", uses=["web"], depends_on=["web"])
        run = await self._client.runs.submit("service", [web, user])

        async def is_running() -> bool:
            return (await self._client.jobs.get("user", run=run)).state == "RUNNING"

        await self._until(is_running, "a service and its user")
        for _ in range(sessions):
            if (
                done := await self._client.jobs.exec("user", ["bash", "-ec", _VISITS], run)
            ).exit_code:
                raise Broken(f"a session failed: {done}")
        await run.cancel()

    async def _run_one(self, number: int) -> None:
        run = await self._client.runs.submit(
            "short", [TitanJob("a", command=["echo", str(number)])]
        )
        if (state := await run.wait(STEP_TIMEOUT_S)) != "COMPLETED":
            raise Broken(f"run {run.id} is {state}")

    async def _insist(self, number: int) -> None:
        """A busy machine may stall either side for so long that the other gives up."""
        await self._until(lambda: self._connect(number), "a connection")

    async def _connect(self, number: int) -> Message:
        """A full handshake and one request. A client would load its certificate each time."""
        address = self._addresses[number % len(self._addresses)]
        hello = Hello(role=ROLE_CLIENT, id=os.urandom(8).hex())
        connection = await dial(address, hello, Refusing(), timeout_s=STEP_TIMEOUT_S, tls=self._tls)
        try:
            request = Read(query=_LIST_ONE_RUN, stale=True)
            return await connection.call(request, timeout_s=STEP_TIMEOUT_S)
        finally:
            connection.close()

    def _measure(self, number: int) -> None:
        sizes: Counter[str] = Counter()
        for member in self._members:
            process = psutil.Process(member.pid)
            sizes[member.name] = process.memory_info().rss
            for child in process.children(recursive=True):
                with contextlib.suppress(psutil.NoSuchProcess):
                    for helper in ("warden", "proxy"):
                        if f"{helper}.main" in " ".join(child.cmdline()).replace("/", "."):
                            sizes[helper] += child.memory_info().rss
        self.sizes.append(sizes)
        listed = "  ".join(f"{name} {size / MIB:.1f}" for name, size in sizes.items())
        self._say(f"round {number + 1:2} of {ROUNDS}, MiB: {listed}")

    async def _until(self, look: Callable[[], Awaitable[object]], what: str) -> None:
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while time.monotonic() < deadline:
            with contextlib.suppress(TitanError):
                if await look():
                    return
            for member in self._members:
                if not member.is_alive:
                    raise Broken(f"{member.name} exited: " + "\n".join(member.last_words()))
            await asyncio.sleep(0.1)
        raise Broken(f"timed out waiting for {what}")


def _share(total: int, number: int) -> int:
    return len(range(number, total, ROUNDS))


async def _repeat(step: Callable[[int], Awaitable[None]], count: int) -> None:
    numbers = iter(range(count))

    async def lane() -> None:
        for number in numbers:
            await step(number)

    await asyncio.gather(*(lane() for _ in range(AT_ONCE)))
