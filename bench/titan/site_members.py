"""The followers and the workers of `site.py`, which run in other processes than its leader."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
from collections.abc import Awaitable, Callable, Sequence
from operator import countOf
from pathlib import Path
from typing import IO

import msgspec

from titan.api.commands import VERSION
from titan.cli.local import quiet_ports
from titan.common.polling import Poll
from titan.fsm.kernel.events import AnyEvent, AttemptRevoked, WorkerJoined
from titan.fsm.state.model import Worker
from titan.ids import WorkerId
from titan.master.leader.worker_sessions import WorkerSession
from titan.master.process.slices import in_slices
from titan.master.wiring import Master
from titan.wire.messages import Register

FOLLOWERS = 2
PATIENCE_S = 600


class Members:
    """Starts them around a leading master, and counts the harm that they come to. `stack` ends them."""

    def __init__(self, master: Master, *, stack: contextlib.AsyncExitStack) -> None:
        self._master, self._term, self._stack = master, master.leadership.need(), stack
        self._lag_ms = 0.0
        self._given_up = 0
        self._sessions: list[WorkerSession] = []
        self._workers: IO[bytes] | None = None
        self._followers: dict[str, subprocess.Popen[bytes]] = {}
        self._joined: dict[WorkerId, int] = {}  # the epoch in which each worker registered last

    async def add_followers(self, folder: Path) -> None:
        """Start real masters, and wait until they have copied the state and vote."""
        config, raft = self._master.config, self._master.raft
        files = config.own_files
        assert files is not None
        options = ["--join", config.listen, "--http", "127.0.0.1:0", "--log-level", "error"]
        options += ["--tls-cert", files.certificate, "--tls-key", files.key]
        options += ["--tls-ca", files.roots]
        if config.rtt_budget_ms:
            options += ["--rtt-budget", f"{config.rtt_budget_ms}ms"]
        for port, _ in quiet_ports(FOLLOWERS):
            own = ("--listen", f"127.0.0.1:{port}", "--data", str(folder / f"follower-{port}"))
            self._followers[own[1]] = await self._start("titan", "master", *own, *options)
        await _until(lambda: len(raft.status.voters) > FOLLOWERS)

    async def connect_workers(self, certificates: Path, *, crowd: int) -> None:
        """Connect every worker of the state, and wait for their first heartbeats."""
        term, address = self._term, self._master.config.listen
        arguments = address, str(certificates), str(crowd)
        self._workers = (await self._start("bench.titan.site_workers", *arguments)).stdin
        known: list[Register] = []
        async for workers in in_slices(list(term.state.workers.values()), size=500):
            known += map(_registration, workers)
        self._stack.callback(self._master.replica.listen(self._count))
        await asyncio.to_thread(self._tell_workers, msgspec.json.encode(known))
        await _until(lambda: len(term.fleet.workers) == len(term.sessions) == len(known))
        self._sessions = list(term.sessions)

    def _tell_workers(self, line: bytes) -> None:
        assert self._workers is not None
        self._workers.write(line + b"\n")
        self._workers.flush()

    def _count(self, _index: int, events: Sequence[AnyEvent]) -> None:
        self._given_up += sum(isinstance(event, AttemptRevoked) for event in events)
        for event in events:
            if isinstance(event, WorkerJoined):
                self._joined[event.worker] = self._term.state.epoch

    async def hand_over(self) -> bool:
        """Let a follower lead. Return whether all workers followed it unharmed."""
        return await self._change_leader(self._master.raft.transfer(None, timeout_s=30))

    async def kill_leader(self) -> bool:
        """Kill the follower that leads now. Return whether all workers found its successor unharmed."""
        leader = self._followers.get(self._master.raft.status.leader)
        return leader is not None and await self._change_leader(_kill(leader))

    async def _change_leader(self, change: Awaitable[object]) -> bool:
        state = self._term.state
        epochs, given_up = {state.epoch}, self._given_up

        def are_back() -> bool:
            epochs.add(state.epoch)
            joined = countOf(self._joined.values(), state.epoch)
            return len(epochs) > 1 and joined == len(self._sessions)

        await change
        await _until(are_back)
        leaders, revoked = len(epochs) - 1, self._given_up - given_up
        print(f"all workers are back after {leaders} new leaders and {revoked} revoked attempts")
        return leaders == 1 and not revoked

    async def end_jobs(self, count: int) -> None:
        """Let that many workers report a result each, and wait until the results are committed."""
        ended = len(self._term.state.over) + count
        self._tell_workers(b"%d" % count)
        await _until(lambda: len(self._term.state.over) >= ended)

    async def deposed(self) -> None:
        """Wait for an election, and note the leader's stalls until then."""
        while self._master.raft.status.term == self._term.epoch:
            await asyncio.sleep(0.2)
            self._lag_ms = max(self._lag_ms, self._master.member.lag.recent_max_ms)

    def report(self) -> bool:
        """Print the elections and the lost connections, and return whether there were none."""
        status, workers = self._master.raft.status, len(self._term.state.workers)
        elections = status.term - self._term.epoch
        kept = sum(session.is_open for session in self._sessions)
        print(f"{elections} elections among {len(status.voters)} masters")
        print(f"{kept} of {workers} workers stayed connected")
        print(f"{self._given_up} attempts were revoked")
        print(f"the leader's longest stall took {self._lag_ms:.0f} ms of wall time")
        return self._term.is_on and not elections and kept == workers

    async def _start(self, module: str, *arguments: str) -> subprocess.Popen[bytes]:
        command = (sys.executable, "-m", module, *arguments)
        # uvloop would fork, after which this process has a page fault for each page that it writes.
        process = await asyncio.to_thread(
            lambda: subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
        )
        self._stack.push_async_callback(_kill, process)
        return process


async def _kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    await asyncio.to_thread(process.wait)


async def _until(is_reached: Callable[[], bool]) -> None:
    if not await Poll(0.2, timeout_s=PATIENCE_S).until(is_reached):
        raise TimeoutError


def _registration(worker: Worker) -> Register:
    return Register(
        worker=worker.id,
        incarnation=worker.incarnation,
        name=worker.name,
        capabilities=worker.capabilities,
        slots=worker.slots,
        resources=worker.resources,
        holds=tuple(worker.live),
        epoch_seen=0,
        version=worker.version,
        reads=VERSION,
        host="127.0.0.1",
        machine=worker.id,
        ports=(20_000, 20_100),
    )
