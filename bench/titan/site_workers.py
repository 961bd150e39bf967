"""The workers of `site.py`, each with its own TLS connection.

They hold the attempts that the master has for them. A line on standard input ends one attempt on each of
that many workers.
"""

from __future__ import annotations

import asyncio
import gc
import ssl
import sys
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec
import uvloop

from bench.titan.answering import AnsweringWorker
from titan.exec.config import WorkerConfig
from titan.exec.leader.session import LeaderSession
from titan.master.process.gc_tuning import THRESHOLDS
from titan.wire.connection import Connection
from titan.wire.endpoint import dial
from titan.wire.messages import ROLE_WORKER, AttemptEnded, Heartbeat, Hello, Register
from titan.wire.room import make_room

RESULTS_PER_S = 500
TOOK_US = 100_000_000


class _CheapSession(LeaderSession):
    """Sends the same heartbeats without watching the leader in between, as thousands share a core."""

    async def _beat(self, connection: Connection, *, interval_s: float) -> None:
        clock = asyncio.get_running_loop().time
        while not connection.is_closed:
            connection.note(self._owner.heartbeat())
            await asyncio.sleep(interval_s)
            await asyncio.sleep(connection.quiet_until_s - clock())


class SiteWorker(AnsweringWorker):
    """A worker that returns to a master that already knows it."""

    def __init__(self, master: str, known: Register, *, tls: ssl.SSLContext) -> None:
        super().__init__((master,), slots=known.slots, number=0, holds=True)
        self._known = known
        self._told = {held: AttemptEnded(attempt=held, exit_code=0) for held in known.holds}
        config = WorkerConfig(masters=(master,), data_dir=Path(), slots=known.slots, tls=tls)
        hello = Hello(role=ROLE_WORKER, id=known.worker, incarnation=1)
        self.session = _CheapSession(config, hello=hello)

    def registration(self) -> Register:
        return msgspec.structs.replace(self._known, holds=tuple(self._told), epoch_seen=self._epoch)

    def heartbeat(self) -> Heartbeat:
        return msgspec.structs.replace(super().heartbeat(), attempts=tuple(self._told))

    def end_attempt(self) -> None:
        """Report the success of its oldest attempt."""
        for attempt in list(self._told)[:1]:
            self.session.send(AttemptEnded(attempt=attempt, exit_code=0, duration_us=TOOK_US))


async def serve(master: str, certificates: Path) -> None:
    """Read the registrations from standard input, and serve until it ends."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(certificates / "roots.pem")
    tls.load_cert_chain(certificates / "certificate-and-key.pem")
    workers = [
        SiteWorker(master, known, tls=tls)
        for known in msgspec.json.decode(sys.stdin.readline(), type=list[Register])
    ]
    tasks = []
    for worker in workers:
        tasks.append(asyncio.create_task(worker.session.run(worker), name="session"))
        await asyncio.sleep(0)
    while line := await asyncio.to_thread(sys.stdin.readline):
        for worker in workers[: int(line)]:
            worker.end_attempt()
            await asyncio.sleep(1 / RESULTS_PER_S)


def main(master: str, certificates: str, crowd: str) -> None:
    turns = asyncio.Semaphore(int(crowd))

    async def dial_in_turn(*arguments: Any, **options: Any) -> Connection:
        """If all workers reconnected at once, this process would finish no handshake in time."""
        async with turns:
            return await dial(*arguments, **options)

    make_room()
    gc.set_threshold(*THRESHOLDS)
    with (
        patch("titan.exec.leader.session.dial", dial_in_turn),
        patch("titan.wire.mixed_clusters.dial", dial_in_turn),
    ):
        uvloop.run(serve(master, Path(certificates)))


if __name__ == "__main__":
    main(*sys.argv[1:])
