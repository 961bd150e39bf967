"""The connections of calls that overlap in one process.

A connection shows one attempt's token at a time, and its TLS buffers take more memory than an agent. So a
call borrows one only while it has requests or streams under way. The records of steps share one connection,
on which each follows its token, so that many of them cost one system call.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final, TypeVar

from titan.common.deadlines import time_left_s
from titan.common.singletons import OVERLAPPING
from titan.errors import ProtocolError, TitanError
from titan.limits import RECORDS_AT_ONCE
from titan.sdk.transport.retry import Transport, _job_token, _may_have_happened
from titan.spec.versions import VERSION
from titan.wire.connection import Connection
from titan.wire.messages import Message

T = TypeVar("T")
_TURN_S: Final = 0.1  # If no request ends for so long, one more begins: they may all be slow ones.
_DIALS_AT_ONCE: Final = 4  # More would delay each other until every one tried all masters.


class TransportPool(Transport):
    """Passes each exchange to the transport that the current call has borrowed."""

    def __init__(self, masters: Sequence[str], **options: Any) -> None:
        super().__init__(masters, **options)
        self._new = partial(Transport, masters, **options)
        self._idle: list[Transport] = []
        self._lent: dict[object, Transport] = {}  # by call
        self._records: Transport | None = None  # neither idle nor lent
        self._uses: Counter[object] = Counter()
        self._requests = 0
        self._line, self._has_room = asyncio.Lock(), asyncio.Event()

    @contextlib.contextmanager
    def _borrowed(self) -> Iterator[Transport]:
        if self._is_closed:
            raise ProtocolError("this client has been closed")
        if (call := OVERLAPPING.get()) not in self._lent:
            self._lent[call] = self._idle.pop() if self._idle else self._create()
        self._uses[call] += 1
        try:
            yield self._lent[call]
        finally:
            self._connection = self._lent[call]._connection or self._connection  # for its greeting
            self._uses[call] -= 1
            if not self._uses[call]:
                del self._uses[call]
                self._idle.append(self._lent.pop(call))

    def _create(self) -> Transport:
        transport = self._new()
        if self._connection is not None:
            transport.learn(self._connection.welcome)
        return transport

    def _is_busy(self) -> bool:
        if self._requests >= RECORDS_AT_ONCE:
            return True
        if self._requests < _DIALS_AT_ONCE or (self._idle and self._idle[-1].is_connected):
            return False
        dials = sum(not one.is_connected for one in self._lent.values())
        return dials >= _DIALS_AT_ONCE

    async def call(
        self, message: Message, *, timeout_s: float | None = None, slow_s: float = 0
    ) -> Message:
        """A request that the master holds takes no turn, because it would keep that for long."""
        with self._borrowed() if slow_s else contextlib.nullcontext():
            return await super().call(message, timeout_s=timeout_s, slow_s=slow_s)

    async def retry(self, work: Callable[[Connection, float], Awaitable[T]], **how: Any) -> T:
        """Wait for a turn, so that a burst of requests does not open a connection for each."""
        if OVERLAPPING.get() in self._lent:
            with self._borrowed() as transport:
                return await transport.retry(work, **how)
        async with self._line:
            if self._is_busy():
                self._has_room.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_TURN_S):
                        await self._has_room.wait()
            self._requests += 1
        try:
            with self._borrowed() as transport:
                return await transport.retry(work, **how)
        finally:
            self._requests -= 1
            self._has_room.set()

    async def record(
        self, work: Callable[[Connection, float], Awaitable[T]], *, timeout_s: float | None
    ) -> T:
        """Only the first try shares a connection, because a master closes that for any ended attempt."""
        left_s, uncertain = self.deadline_s if timeout_s is None else timeout_s, False
        shared, token = self._for_records(), _job_token()
        if shared and (connection := shared._connection) and bool(token) == bool(shared._token):
            began_s = time.monotonic()
            try:
                shared._show(connection, token=token)
                result = await work(connection, min(left_s, time_left_s()))
            except TitanError as error:
                if not error.retryable:
                    raise
                shared._judge(connection, error)
                left_s, uncertain = left_s - (time.monotonic() - began_s), _may_have_happened(error)
            else:
                shared._strikes = 0
                return result
        return await self.retry(work, timeout_s=left_s, changes=True, uncertain=uncertain)

    def _for_records(self) -> Transport | None:
        """Return the shared transport if it is connected. An idle one takes over when it is not."""
        if self._records is not None and not self._records.is_connected:
            self._idle.insert(0, self._records)
            self._records = None
        if self._records is None and self._idle and self._idle[-1].is_connected:
            self._records = self._idle.pop()
        return self._records

    async def stream(
        self, request: Callable[[], Message], *, timeout_s: float | None = None
    ) -> AsyncGenerator[bytes | Message, None]:
        """Keep a connection until the stream ends."""
        with self._borrowed() as transport:
            async with contextlib.aclosing(
                transport.stream(request, timeout_s=timeout_s)
            ) as pieces:
                async for piece in pieces:
                    yield piece

    async def greeted_version(self) -> int:
        """Answer without a connection once the cluster is known to be up to date."""
        return VERSION if self.known_version == VERSION else await super().greeted_version()

    def dial_ahead(self) -> None:
        """Do nothing, because a connection belongs to a call."""

    async def close(self) -> None:
        """End all connections."""
        self._is_closed = True
        for transport in filter(None, (*self._idle, *self._lent.values(), self._records)):
            await transport.close()
