"""The worker's connections to all masters for files: the load of transfers is everybody's.

One connection per master, dialled when it is first needed. Transfers take the masters in turn; one that
failed rests a moment. The connection over which the worker takes orders is another one (`session.py`).
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from titan.api.base import Command
from titan.api.commands import encode_command
from titan.common.backoff import Backoff
from titan.errors import (
    Conflict,
    DiskFull,
    FileLost,
    NotFound,
    NotLeader,
    ProtocolError,
    TimedOut,
    TitanError,
    Unavailable,
)
from titan.ids import AttemptId, Digest, new_client_id
from titan.limits import (
    BLOB_GROUP_BLOBS_MAX,
    BLOB_GROUP_BYTES_MAX,
    BLOB_GROUPS_AT_ONCE,
    BLOB_SMALL_BYTES,
    BLOB_STALL_S,
    BLOB_WINDOW_BYTES,
    CHUNK_BYTES,
    FETCH_SPAN_BYTES,
    MASTER_REST_S,
    NOTICE_CHARS_MAX,
    UPLOAD_BYTES_PER_S_MIN,
)
from titan.wire.blob_transfer import upload, upload_group
from titan.wire.connection import Connection
from titan.wire.endpoint import dial
from titan.wire.handler import Refusing
from titan.wire.messages import ROLE_CLIENT, GetBlob, Hello, ObjectSpan, Write, WriteDone
from titan.wire.object_transfer import ObjectTransfers, StoreOutage

T = TypeVar("T")

_DIAL_TIMEOUT_S: Final = 2.0
_QUESTION_TIMEOUT_S: Final = 5.0
_BACKOFF_S: Final = Backoff(0.05, cap=1.0)
_TAKES_S: Final = 60.0  # besides what its size takes
log = logging.getLogger(__name__)

Files = Mapping[Digest, tuple[Path, int]]  # with their sizes
Sent = Collection[Digest] | None  # None: each must be uploaded on its own


class MasterLinks:
    """See the module; implements `download.BlobSource`."""

    def __init__(
        self,
        masters: Callable[[], tuple[str, ...]],
        *,
        worker: str,
        cluster_id: str,
        tls: ssl.SSLContext | None,
    ) -> None:
        self._masters = masters
        self._hello = Hello(role=ROLE_CLIENT, id=worker, cluster_id=cluster_id)
        self._tls = tls
        self._connections: dict[str, Connection] = {}
        self._dialling: dict[str, asyncio.Lock] = {}
        self._rests: dict[str, float] = {}  # address → until when
        self._turn = random.randrange(1024)
        self._client = new_client_id()
        self._requests = 0
        self._writing = asyncio.Lock()
        self._objects = ObjectTransfers()
        self._groups = UploadGroups(self._upload_group)
        self._outage = "", 0.0  # the latest error of object storage, and when

    @property
    def outage(self) -> str:
        """Why downloads wait for object storage; "" if none does."""
        text, at_s = self._outage
        return text if time.monotonic() < at_s + BLOB_STALL_S else ""

    def close(self) -> None:
        """End every connection."""
        self._groups.close()
        for connection in self._connections.values():
            connection.close()
        self._objects.close()

    # --- down ---------------------------------------------------------------------------------

    async def wait_ready(self) -> None:
        """There is always some master to try."""

    async def fetch(self, digest: Digest, *, offset: int) -> AsyncIterator[bytes]:
        """A blob's bytes from `offset`, a span from each master in turn.

        Raises `NotFound` when every master says so, `Unavailable` after the first other failure.
        """
        unknown: dict[str, None] = {}
        while True:
            got = 0
            address, connection = await self._next(unknown)
            request = GetBlob(digest=digest, offset=offset, length=FETCH_SPAN_BYTES, direct=True)
            try:
                async for piece in self._span(connection, request):
                    got += len(piece)
                    offset += len(piece)
                    yield piece
            except NotFound:
                unknown[address] = None
                if len(unknown) >= len(self._masters()):
                    raise
                continue
            except FileLost as error:  # That master has asked all the others.
                raise NotFound(str(error)) from None
            except StoreOutage as error:
                self._outage = str(error)[:NOTICE_CHARS_MAX], time.monotonic()
                raise
            except TitanError as error:
                self._rest(address)
                raise Unavailable(f"{address}: {error}") from error
            if got < FETCH_SPAN_BYTES:
                return

    async def _span(self, connection: Connection, request: GetBlob) -> AsyncIterator[bytes]:
        channel = connection.open(request)
        pieces = aiter(channel)
        try:
            while True:
                try:
                    async with asyncio.timeout(BLOB_STALL_S):
                        piece = await anext(pieces)
                except StopAsyncIteration:
                    break
                except TimeoutError:
                    raise TimedOut("the master has stopped sending a blob") from None
                if len(piece) == CHUNK_BYTES:
                    channel.widen(BLOB_WINDOW_BYTES)
                yield piece
            last = await channel.result(BLOB_STALL_S)
        finally:
            channel.cancel()
        if isinstance(last, ObjectSpan):
            async for piece in self._objects.download(last, partial(self._span, connection)):
                self._outage = "", 0.0
                yield piece

    # --- up -----------------------------------------------------------------------------------

    async def upload(self, digest: Digest, path: Path, *, waits_for_space: bool = True) -> int:
        """Store a file in the cluster, unless it is there; how many bytes were sent.

        Goes on at another master where one has failed. Raises `Unavailable` when none takes it in time,
        and `DiskFull` as soon as all have refused it for lack of space, unless it `waits_for_space`.
        """
        alone = partial(self._upload_alone, digest, path, waits_for_space=waits_for_space)
        size = path.stat().st_size
        if size > BLOB_SMALL_BYTES:
            return await alone()
        return await self._groups.upload(digest, path, size, alone=alone)

    async def _upload_group(self, files: Files) -> Collection[Digest] | None:
        address, connection = await self._next({})
        time_s = _TAKES_S + BLOB_GROUP_BYTES_MAX / UPLOAD_BYTES_PER_S_MIN
        try:
            return await upload_group(
                connection,
                files,
                timeout_s=time_s,
                question_s=_QUESTION_TIMEOUT_S,
                objects=self._objects,
            )
        except Unavailable:
            self._rest(address)
            raise

    async def _upload_alone(self, digest: Digest, path: Path, *, waits_for_space: bool) -> int:
        with path.open("rb") as stream:
            size = os.fstat(stream.fileno()).st_size
            time_s = _TAKES_S + size / UPLOAD_BYTES_PER_S_MIN

            async def put(connection: Connection) -> int:
                return await upload(
                    connection,
                    digest,
                    size,
                    stream,
                    timeout_s=time_s,
                    question_s=_QUESTION_TIMEOUT_S,
                    objects=self._objects,
                    is_probably_new=True,
                )

            return await self._insist(put, time_s=time_s, waits_for_space=waits_for_space)

    async def write(self, command: Command, *, attempt: AttemptId, time_s: float = 30.0) -> object:
        """Give one command; answers its value. Raises `Conflict` with the code of a refusal."""
        async with self._writing:
            self._requests += 1
            message = Write(
                client=self._client,
                request=self._requests,
                floor=self._requests,
                command=encode_command(command),
                attempt=attempt,
            )

            async def ask(connection: Connection) -> WriteDone:
                done = await connection.call(message, timeout_s=_QUESTION_TIMEOUT_S)
                if not isinstance(done, WriteDone):
                    raise ProtocolError(f"expected WriteDone, got {type(done).__name__}")
                if done.rejected == "stale_epoch":
                    raise NotLeader("the leader has changed")
                return done

            done = await self._insist(ask, time_s=time_s)
        if done.rejected:
            raise Conflict(done.why, reason=done.rejected)
        return done.value

    async def _insist(
        self,
        work: Callable[[Connection], Awaitable[T]],
        *,
        time_s: float,
        waits_for_space: bool = True,
    ) -> T:
        """Try one master after the other until it works or the time is over."""
        until_s = time.monotonic() + time_s
        retries = full = 0
        while True:
            address = ""
            try:
                address, connection = await self._next({})
                return await work(connection)
            except TitanError as error:
                if isinstance(error, DiskFull) and not waits_for_space:
                    full += 1
                if full >= max(1, len(self._masters())):
                    raise
                if not error.retryable or time.monotonic() + _BACKOFF_S.delay(retries) > until_s:
                    raise
                if address:
                    self._rest(address)
            await asyncio.sleep(_BACKOFF_S.jittered(retries, draw=random.random()))
            retries += 1

    # --- masters ------------------------------------------------------------------------------

    def _rest(self, address: str) -> None:
        self._rests[address] = time.monotonic() + MASTER_REST_S

    async def _next(self, but: dict[str, None]) -> tuple[str, Connection]:
        """A connection to the next master in turn; those that rest come last."""
        masters = [one for one in self._masters() if one not in but]
        self._turn += 1
        start = self._turn % max(1, len(masters))
        now_s = time.monotonic()
        in_turn = [*masters[start:], *masters[:start]]
        in_turn.sort(key=lambda one: self._rests.get(one, 0.0) > now_s)
        problem: TitanError = Unavailable("no master is known")
        for address in in_turn:
            try:
                return address, await self._connect(address)
            except TitanError as error:
                self._rest(address)
                problem = error
        raise Unavailable(f"no master could be reached; last error: {problem}")

    async def _connect(self, address: str) -> Connection:
        async with self._dialling.setdefault(address, asyncio.Lock()):
            known = self._connections.get(address)
            if known is None or known.is_closed:
                known = await dial(
                    address, self._hello, Refusing(), timeout_s=_DIAL_TIMEOUT_S, tls=self._tls
                )
                self._connections[address] = known
            return known


class _Waiting(NamedTuple):
    digest: Digest
    path: Path
    size: int
    sent: asyncio.Future[Sent]


class UploadGroups:
    """Group commit for a worker's small uploads: those that wait at the same time are sent as one.

    A group shares its messages, syncs and log entry, which cost more than the bytes of a small blob. It
    gets one try. If that fails, each file is uploaded on its own, with its own retries and its own
    error.

    `send` publishes a group and returns the blobs that the cluster lacked.
    """

    def __init__(self, send: Callable[[Files], Awaitable[Sent]]) -> None:
        self._send = send
        self._active = 0
        self._waiting: list[_Waiting] = []
        self._senders: set[asyncio.Task[None]] = set()

    async def upload(
        self, digest: Digest, path: Path, size: int, *, alone: Callable[[], Awaitable[int]]
    ) -> int:
        """Returns the bytes sent. The only upload under way never waits for company."""
        self._active += 1
        try:
            if self._active > 1:
                waiting = _Waiting(digest, path, size, asyncio.get_running_loop().create_future())
                self._waiting.append(waiting)
                self._start_sender()
                if (sent := await waiting.sent) is not None:
                    return size if digest in sent else 0
            return await alone()
        finally:
            self._active -= 1

    def close(self) -> None:
        """Cancel all groups."""
        for one in self._waiting:
            one.sent.cancel()
        self._waiting.clear()
        for sender in self._senders:
            sender.cancel()

    def _start_sender(self) -> None:
        if self._waiting and len(self._senders) < BLOB_GROUPS_AT_ONCE:
            sender = asyncio.create_task(self._send_next(), name="upload a group of blobs")
            self._senders.add(sender)
            sender.add_done_callback(self._on_sent)

    def _on_sent(self, sender: asyncio.Task[None]) -> None:
        self._senders.discard(sender)
        self._start_sender()

    async def _send_next(self) -> None:
        group, sent = self._next_group(), None
        self._start_sender()
        try:
            if group:
                sent = await self._send({one.digest: (one.path, one.size) for one in group})
        except (TitanError, OSError) as error:
            log.debug("a group of %d blobs was not stored: %s", len(group), error)
        finally:
            for one in group:
                if not one.sent.done():
                    one.sent.set_result(sent)

    def _next_group(self) -> list[_Waiting]:
        waiting = [one for one in self._waiting if not one.sent.done()]
        count, left_bytes = 0, BLOB_GROUP_BYTES_MAX
        for one in waiting[:BLOB_GROUP_BLOBS_MAX]:
            if one.size > left_bytes:
                break
            count, left_bytes = count + 1, left_bytes - one.size
        self._waiting = waiting[count:]
        return waiting[:count]
