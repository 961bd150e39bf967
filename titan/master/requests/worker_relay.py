"""A worker that reaches this master but not the leader: everything it says and hears passes through here.

One rule of a firewall on the leader's machine would else stop all work of a healthy cluster. The
leader sees an ordinary session of the worker; files are served from here. Decides nothing and remembers
nothing: when either connection ends so does the other, and the worker looks for a leader again.

A worker also comes here if the leader is too slow to greet it. Unlike the worker, a follower can safely
wait for such a leader, because it measures the stalls and learns of a successor at once.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from typing import Final

from msgspec.structs import replace

from titan.errors import ConnectionLost, NotLeader
from titan.limits import FIND_MASTER_DATA_S
from titan.master.blobs.keeper import BlobKeeper
from titan.master.peers.forwarding import pass_on
from titan.wire.channel import Channel
from titan.wire.connection import Connection
from titan.wire.endpoint import dial
from titan.wire.handler import Refusing
from titan.wire.messages import GetBlob, Hello, Message, NextHeartbeat, Register
from titan.wire.messages.transient import FetchResult

DIAL_TIMEOUT_S: Final = 1.0  # the worker waits for it
REGISTER_TIMEOUT_S: Final = 2.0
_TURNS_PER_STEP: Final = (
    12  # of the leader's loop for a handshake or a registration; each may stall
)
_LOOK_AGAIN_S: Final = 0.5


class WorkerRelay(Refusing):
    """Handles the worker's side of the relay."""

    def __init__(
        self,
        leader: str,
        *,
        hello: Hello,
        blobs: BlobKeeper,
        tls: ssl.SSLContext | None = None,
        stall_s: float = 0.0,
        is_replaced: Callable[[], bool] = bool,
    ) -> None:
        self._patience_s = _TURNS_PER_STEP * stall_s
        self._is_replaced = is_replaced
        self._tls = tls
        self._leader = leader
        self._hello = replace(hello, unreachable="")
        self._blobs = blobs
        self._there: Connection | None = None

    def on_call(self, connection: Connection, message: Message) -> Awaitable[Message] | Message:
        """Relay the registration, which is a worker's only call."""
        if not isinstance(message, Register) or self._there is not None:
            return super().on_call(connection, message)
        return self._register_unless_replaced(connection, message)

    async def _register_unless_replaced(self, connection: Connection, message: Register) -> Message:
        registering = asyncio.create_task(self._register(connection, message), name="relay")
        try:
            while not registering.done():
                if self._is_replaced():
                    raise NotLeader
                await asyncio.wait([registering], timeout=_LOOK_AGAIN_S)
            return registering.result()
        finally:
            registering.cancel()
            await asyncio.gather(registering, return_exceptions=True)

    async def _register(self, connection: Connection, message: Register) -> Message:
        there = await dial(
            self._leader,
            self._hello,
            _FromLeader(connection),
            timeout_s=DIAL_TIMEOUT_S + self._patience_s,
            patience_s=self._patience_s,
            tls=self._tls,
        )
        if connection.is_closed:
            there.close()
            raise ConnectionLost("the worker has disconnected")
        self._there = there
        reply = await there.call(message, timeout_s=REGISTER_TIMEOUT_S + self._patience_s)
        there.patience_s = 0.0
        return reply

    async def on_channel(
        self, connection: Connection, message: Message, channel: Channel
    ) -> Message:
        """Serve or relay a worker's download."""
        if isinstance(message, FetchResult) and self._there is not None:
            return await pass_on(self._there, message, channel)
        if not isinstance(message, GetBlob):
            return await super().on_channel(connection, message, channel)
        return await self._blobs.get(message, channel, may_fetch=True)

    def on_note(self, connection: Connection, message: Message) -> None:
        """Relay results and heartbeats to the leader."""
        if self._there is not None and not self._there.is_closed:
            self._there.note(message)

    def on_closed(self, connection: Connection) -> None:
        """Close the connection to the leader when the worker disconnects."""
        if self._there is not None:
            self._there.close()


class _FromLeader(Refusing):
    """Handles the leader's side of the relay."""

    def __init__(self, worker: Connection) -> None:
        self._worker = worker

    def on_call(self, connection: Connection, message: Message) -> Awaitable[Message]:
        """Relay the leader's question."""
        return self._worker.call(message, timeout_s=FIND_MASTER_DATA_S)

    def on_note(self, connection: Connection, message: Message) -> None:
        """Relay the leader's orders to the worker."""
        quiet_s = message.after_ms / 1000 if isinstance(message, NextHeartbeat) else 0.0
        if quiet_s or connection.quiet_until_s > connection.heard_s:
            connection.expect_quiet(quiet_s)  # pings would cost the leader what it meant to save
        if not self._worker.is_closed:
            self._worker.note(message)

    async def on_channel(
        self, connection: Connection, message: Message, channel: Channel
    ) -> Message:
        """Relay requests for logs, transient results and exec sessions."""
        return await pass_on(self._worker, message, channel)

    def on_closed(self, connection: Connection) -> None:
        """Disconnect the worker when the leadership or the connection to the leader ends."""
        self._worker.close()
