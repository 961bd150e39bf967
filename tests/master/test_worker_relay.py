"""A worker that cannot reach the leader works through another master."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from titan.errors import NotLeader
from titan.exec.config import WorkerConfig
from titan.exec.leader.session import LeaderSession
from titan.ids import AttemptId, WorkerId
from titan.master.requests.worker_relay import WorkerRelay
from titan.wire.channel import Channel
from titan.wire.connection import Connection
from titan.wire.endpoint import listen
from titan.wire.handler import Handler, Refusing
from titan.wire.messages import (
    ROLE_WORKER,
    Confirmed,
    FindMasterData,
    Heartbeat,
    Hello,
    LogEnd,
    MasterDataFound,
    Message,
    ReadLog,
    Register,
    Registered,
    Welcome,
)


class Leader(Refusing):
    """Registers the worker, and asks it for a log once it has sent a heartbeat."""

    def __init__(self) -> None:
        self.heard: list[Message] = []
        self.log: asyncio.Task[list[bytes]] | None = None

    async def on_call(self, connection: Connection, message: Message) -> Message:
        assert isinstance(message, Register)
        found = await connection.call(FindMasterData(paths=(b"/data",)), timeout_s=10)
        assert found == MasterDataFound(is_readable=True)
        connection.note(Confirmed(attempts=(AttemptId(7),)))
        return Registered(epoch=3, live=(), heartbeat_ms=10, masters=())

    def on_note(self, connection: Connection, message: Message) -> None:
        self.heard.append(message)
        if self.log is None:
            self.log = asyncio.create_task(self._read(connection))

    async def _read(self, connection: Connection) -> list[bytes]:
        channel = connection.open(ReadLog(run="r", job="j"))
        return [piece async for piece in channel]


class Worker:
    """Who owns the session."""

    def __init__(self) -> None:
        self.told: list[Message] = []

    def registration(self) -> Register:
        return Register(
            worker=WorkerId("w"), incarnation=1, name="w", capabilities=(), slots=1, resources={},
            holds=(), epoch_seen=0, version="",
        )  # fmt: skip

    def heartbeat(self) -> Heartbeat:
        return Heartbeat()

    def on_registered(self, registered: Registered) -> None:
        self.told.append(registered)

    def on_message(self, message: Message) -> None:
        self.told.append(message)

    async def find_master_data(self, message: FindMasterData) -> Message:
        return MasterDataFound(is_readable=message.paths == (b"/data",))

    async def on_channel(self, message: Message, channel: Channel) -> Message:
        await channel.send(b"a line\n")
        return LogEnd(attempt=AttemptId(1), size=7)


async def test_a_worker_that_cannot_reach_the_leader_works_through_a_follower(
    tmp_path: Path,
) -> None:
    leader, worker = Leader(), Worker()
    silent = socket.socket()  # what the worker knows the leader by: it refuses every connection
    silent.bind(("127.0.0.1", 0))
    out_of_reach = f"127.0.0.1:{silent.getsockname()[1]}"

    def welcome(handler: Callable[[Hello], Handler]) -> Any:
        return lambda _, hello: (
            Welcome(cluster_id="", id="m", leader=out_of_reach),
            handler(hello),
        )

    there = await listen("127.0.0.1:0", welcome(lambda _: leader))

    def pass_on(hello: Hello) -> Handler:
        if hello.unreachable != out_of_reach:
            raise NotLeader(leader=out_of_reach)
        return WorkerRelay(there.address, hello=hello, blobs=cast(Any, None))

    follower = await listen("127.0.0.1:0", welcome(pass_on))
    config = WorkerConfig(masters=(follower.address,), data_dir=tmp_path)
    session = LeaderSession(config, hello=Hello(role=ROLE_WORKER, id="w"))
    running = asyncio.create_task(session.run(worker))
    try:
        await until(lambda: leader.log is not None and leader.log.done())
        assert leader.log is not None
        assert leader.log.result() == [b"a line\n"]
        assert [type(one) for one in worker.told] == [Registered, Confirmed]
    finally:
        session.close()
        running.cancel()
        with suppress(asyncio.CancelledError):
            await running
        silent.close()
        for listener in (follower, there):
            listener.close()
            await listener.wait_closed()


async def until(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(10):
        while not holds():
            await asyncio.sleep(0.001)
