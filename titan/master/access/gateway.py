"""Gets a request of a client or of another master to where it is served, as its `rules` say.

The gateway knows no topic: `wiring.py` has the table. The master that a client reaches checks
its permissions, and the leader believes what another master forwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar, cast

import msgspec

from titan.errors import (
    AccessDenied,
    Conflict,
    ConnectionLost,
    ProtocolError,
    TitanError,
)
from titan.master.access import namespaces, worker_access
from titan.master.access.admission import Admission, Priority, priority_of
from titan.master.peers.forwarding import LeaderForwarding
from titan.master.state.replica import Replica
from titan.security.permissions import EVERYBODY, ON_MASTER, Principal, need
from titan.wire.channel import Stream
from titan.wire.connection import Connection
from titan.wire.handler import Refusing
from titan.wire.messages import BlobList, BlobMissing, GetCluster, Message, Read, Write
from titan.wire.messages.base import Scoped

_Reply = TypeVar("_Reply", bound=Message)
Reply = Awaitable[Message] | Message


class Caller(NamedTuple):
    """Identifies the authenticated caller, and how the request arrived."""

    by: Principal = EVERYBODY
    forwarded: bool = False  # it comes from another master, and is never forwarded again
    tls_address: str | None = None  # where the caller says that it listens; None without TLS


LOCAL: Final = Caller()  # this master itself


@dataclass(frozen=True, slots=True)
class Route:
    """Says how one type of request is served. `serve` gets the request, and its channel if it has one.

    It returns an awaitable. A call that needs neither the leader nor `catches_up` may return the reply.
    """

    serve: Callable[..., Any]
    _: KW_ONLY
    takes_caller: bool = False  # `serve` also gets `caller`
    catches_up: bool = False  # served here, once all that was committed before is applied
    is_signed: bool = False  # its `who` becomes the proved name, for the audit log
    only_masters: str = ""  # completes the refusal of others: "only masters can …"


@dataclass(frozen=True, slots=True)
class Gateway:
    """Routes requests from all connections and the HTTP API. `call` and `channel` expect admitted ones."""

    replica: Replica
    forwarding: LeaderForwarding
    calls: Mapping[type[Message], Route]
    channels: Mapping[type[Message], Route]
    admission: Admission

    def admit(self, message: Message, by: Principal) -> Message:
        """Authorize any request but a write or read, and return it with its namespace set."""
        rules = message.rules
        if by.worker:
            if not rules.for_workers:
                raise worker_access.denied(by)
            return message
        if rules.in_any_namespace:
            by = by.anywhere() if by.namespaces else by
        elif isinstance(message, Scoped):
            message, by = namespaces.admit(self.replica.state, message, by, about=message)
        if by is not EVERYBODY:
            need(by, rules.right, what=rules.action or f"request {type(message).__name__}")
        return message

    def call(self, message: Message, caller: Caller = LOCAL) -> Reply:
        """Serve a call, here or at the leader. Those of jobs and workers never wait for their turn."""
        may_wait = self.admission.is_pacing and not caller.by.worker and caller.by.job is None
        if may_wait and (priority := priority_of(message)):
            return self._call_in_turn(message, caller, priority)
        return self._call_now(message, caller)

    async def _call_in_turn(self, message: Message, caller: Caller, priority: Priority) -> Message:
        await self.admission.wait(priority)
        reply = self._call_now(message, caller)
        return reply if isinstance(reply, Message) else await reply

    def _call_now(self, message: Message, caller: Caller) -> Reply:
        route = self.calls.get(type(message))
        if route is None:
            raise ProtocolError(f"unexpected call {type(message).__name__}")
        message = self._checked(route, message, caller)
        serve: Callable[[Message], Awaitable[Message]] = route.serve
        if route.takes_caller:
            serve = partial(route.serve, caller=caller)
        if message.rules.at_leader:
            return self.forwarding.at_leader(message, serve, forwarded=caller.forwarded)
        return self._caught_up(message, serve, caller) if route.catches_up else serve(message)

    async def _caught_up(
        self, message: Message, serve: Callable[[Message], Awaitable[Message]], caller: Caller
    ) -> Message:
        await self.forwarding.catch_up(forwarded=caller.forwarded)
        return await serve(message)

    async def ask(
        self, message: Message, kind: type[_Reply], *, by: Principal = EVERYBODY
    ) -> _Reply:
        """Serve a call of this master's own HTTP API, whose reply is of that kind."""
        reply = self.call(message, Caller(by))
        done = reply if isinstance(reply, Message) else await reply
        if not isinstance(done, kind):
            raise TitanError(f"unexpected response from the leader: {type(done).__name__}")
        return done

    async def channel(self, message: Message, channel: Stream, caller: Caller = LOCAL) -> Message:
        """Serve a channel here or relay it to the leader."""
        route = self.channels.get(type(message))
        if route is None:
            raise ProtocolError(f"unexpected channel {type(message).__name__}")
        message = self._checked(route, message, caller)
        serve: Callable[[Message, Stream], Awaitable[Message]] = route.serve
        if route.takes_caller:
            serve = partial(route.serve, caller=caller)
        if message.rules.at_leader:
            return await self.forwarding.relay(message, channel, serve, forwarded=caller.forwarded)
        if route.catches_up:
            await self.forwarding.catch_up(forwarded=caller.forwarded)
        return await serve(message, channel)

    def _checked(self, route: Route, message: Message, caller: Caller) -> Message:
        if route.only_masters and not caller.forwarded:
            raise AccessDenied(f"only masters can {route.only_masters}")
        if route.is_signed:
            who = caller.by.signed(getattr(message, "who", ""))
            return msgspec.structs.replace(message, who=who)
        return message


class ClientHandler(Refusing):
    """The handler of a connection from a client or from another master.

    People and jobs have their rights from the state, so they are served only while it is current
    and no entry is partly applied. `GetCluster` is exempt, because it explains the outage.
    """

    def __init__(self, gateway: Gateway, caller: Caller) -> None:
        self._gateway = gateway
        self._caller = caller
        by = caller.by
        self._has_rights_from_state = not (by is EVERYBODY or by is ON_MASTER or by.worker)

    def _is_in_doubt(self, message: Message) -> bool:
        return (
            self._has_rights_from_state
            and (self._gateway.replica.is_applying or not self._gateway.forwarding.is_current)
            and not isinstance(message, GetCluster)
        )

    async def _confirm(self, connection: Connection) -> None:
        await self._gateway.forwarding.confirm()
        await self._gateway.replica.wait_whole()
        await asyncio.sleep(0)  # `Security.review` closes the connection if its rights have changed
        if connection.is_closed:
            raise ConnectionLost

    async def _call_confirmed(self, connection: Connection, message: Message) -> Message:
        await self._confirm(connection)
        return await self._answer(message)

    async def _answer(self, message: Message) -> Message:
        reply = self._call(message)
        return reply if isinstance(reply, Message) else await reply

    def on_call(self, connection: Connection, message: Message) -> Reply:
        """Serve a call. Writes and reads are admitted by the command or query inside them."""
        if self._is_in_doubt(message):
            return self._call_confirmed(connection, message)
        return self._call(message)

    async def _write_if_stored(self, message: Write) -> Message:
        """Write if all needed blobs exist. The check has the caller's rights, and renews their leases."""
        if cast("BlobList", await self._answer(BlobMissing(digests=message.needs))).digests:
            raise Conflict("the request needs files that are not uploaded", reason="unknown_blob")
        return await self._answer(msgspec.structs.replace(message, needs=()))

    def _call(self, message: Message) -> Reply:
        if isinstance(message, Write) and message.needs:
            return self._write_if_stored(message)
        if not (isinstance(message, (Write, Read)) or self._caller.forwarded):
            message = self._gateway.admit(message, self._caller.by)
        return self._gateway.call(message, self._caller)

    async def on_channel(
        self, connection: Connection, message: Message, channel: Stream
    ) -> Message:
        """Serve a channel."""
        if self._is_in_doubt(message):
            await self._confirm(connection)
        if not (isinstance(message, Read) or self._caller.forwarded):
            message = self._gateway.admit(message, self._caller.by)
        return await self._gateway.channel(message, channel, self._caller)
