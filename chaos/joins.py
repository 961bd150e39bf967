"""`python -m chaos joins`: masters join a secure cluster that takes writes, and none costs the quorum.

The cluster grows from one master to three and shrinks again, so every other join makes the newcomer part
of each majority. Each join has a delayed link and one more hardship.
"""

from __future__ import annotations

import asyncio
import random
import shutil
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from chaos.control import Member
from chaos.network.proxy import Proxy
from chaos.secure import log_in, tokens_of
from titan.errors import TitanError
from titan.sdk import AsyncClient
from titan.wire.messages import LeaderNamed, TransferLeadership

HARDSHIPS: Final = ("none", "late greeting", "late answers", "killed early", "killed as a learner")
DELAYS_MS: Final = (0, 10, 30)
RTT_BUDGET_MS: Final = 50
STALL_MAX_S: Final = 3.0  # between two writes
HARDSHIP_S: Final = 4.0  # longer than that, so that a lost quorum shows
STEP_TIMEOUT_S: Final = 90.0


class Broken(Exception):
    """The cluster lost its quorum, or a step failed or did not end."""


class Joins:
    """One run under `home`."""

    def __init__(self, home: Path, *, seed: int) -> None:
        self.hardships: Counter[str] = Counter()
        self.writes = 0
        self.longest_stall_s = 0.0
        self._home = home
        self._rng = random.Random(seed)
        self._network = Proxy(masters=3)
        self._addresses = [place.address for place in self._network.places]
        self._members: dict[int, Member] = {}
        self._written_at = 0.0
        self._token = ""
        self._client: AsyncClient

    async def run(self, count: int) -> None:
        """Raises `Broken`."""
        self._home.mkdir(parents=True)
        await self._network.open()
        try:
            await self._found()
            async with AsyncClient(self._addresses[:1]) as self._client:
                await self._client.store.incr("writes")
                self._written_at = time.monotonic()
                load = asyncio.create_task(self._write())
                try:
                    await self._join_all(count)
                finally:
                    load.cancel()
                    await asyncio.gather(load, return_exceptions=True)
        finally:
            await asyncio.gather(*(member.kill() for member in self._members.values()))
            await self._network.close()

    async def _found(self) -> None:
        first = self._start(0, "--tls")

        async def has_tokens() -> object:
            return tokens_of(first)

        await self._until(has_tokens, "the first master's tokens")
        tokens = tokens_of(first)
        assert tokens is not None
        self._token = tokens.master
        await log_in(self._addresses[0], tokens.admin, home=self._home)

    def _start(self, place: int, *options: str) -> Member:
        launch = self._network.launch(place)
        command = [sys.executable, "-m", launch.module, "node", "--listen", self._addresses[place]]
        command += ["--http", self._network.places[place].http]
        command += ["--rtt-budget", f"{RTT_BUDGET_MS}ms", *options]
        member = Member(f"master-{place + 1}", command, home=self._home, env=dict(launch.env))
        shutil.rmtree(member.data, ignore_errors=True)
        member.start()
        self._members[place] = member
        return member

    async def _write(self) -> None:
        while True:
            try:
                await self._client.store.incr("writes")
            except TitanError:
                continue
            self._note_stall()
            self.writes, self._written_at = self.writes + 1, time.monotonic()
            await asyncio.sleep(0.02)

    def _note_stall(self) -> None:
        if self._written_at:
            self.longest_stall_s = max(self.longest_stall_s, time.monotonic() - self._written_at)

    async def _join_all(self, count: int) -> None:
        for number in range(count):
            hardship = HARDSHIPS[(number + 1) % len(HARDSHIPS)]
            await self._join(1 + number % 2, hardship)
            self.hardships[hardship] += 1
            for place in (2, 1) if number % 2 else ():
                await self._client._session.ask(
                    TransferLeadership(address=self._addresses[0]), LeaderNamed
                )
                leaving = self._members.pop(place)
                await self._client.cluster.remove(self._addresses[place])
                await leaving.kill()

    async def _join(self, place: int, hardship: str) -> None:
        async def standing() -> str:
            for one in (await self._client.cluster.status()).masters:
                if one.address == self._addresses[place]:
                    return "learner" if one.is_learner else "voter"
            return ""

        async def is_voter() -> bool:
            return await standing() == "voter"

        async def is_asking() -> bool:
            return bool(any(member.data.glob("tls/*.pem")) or await standing())

        delay_ms = self._rng.choice(DELAYS_MS)
        late_ms = {"late greeting": 2500, "late answers": 25 * RTT_BUDGET_MS}.get(hardship, 0)
        await self._network.slow(place, delay_ms=delay_ms)
        member = self._start(place, "--join", self._addresses[0], "--token", self._token)
        is_early = hardship in ("late greeting", "killed early")
        await self._until(is_asking if is_early else standing, f"{member.name} ({hardship})")
        if late_ms:
            await self._network.slow(place, delay_ms=late_ms)
        elif hardship != "none":
            await member.kill()
        if hardship != "none":
            await asyncio.sleep(HARDSHIP_S)
        await self._network.slow(place, delay_ms=delay_ms)
        if member.is_hurt:
            member.start()
        await self._until(is_voter, f"the promotion of {member.name} ({hardship})")

    async def _until(self, look: Callable[[], Awaitable[object]], what: str) -> None:
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while True:
            self._note_stall()
            if self.longest_stall_s > STALL_MAX_S:
                raise Broken(f"no write for {self.longest_stall_s:.1f} s, before {what}")
            for member in self._members.values():
                if not member.is_alive and not member.is_hurt:
                    raise Broken(f"{member.name} exited: " + "\n".join(member.last_words()))
            if await look():
                return
            if time.monotonic() > deadline:
                raise Broken(f"timed out waiting for {what}")
            await asyncio.sleep(0.03)
