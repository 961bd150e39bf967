"""Implements `Cluster` with a client. No other module connects the SDK's core to a client's internals."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine, Mapping, Sequence
from contextlib import aclosing, nullcontext
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakKeyDictionary

import msgspec

from titan.api.commands import VERSION
from titan.errors import ProtocolError
from titan.ids import AttemptId, Digest
from titan.limits import BLOB_LEASE_MS_MIN, CALL_WAITS_MAX
from titan.sdk.cluster import Cluster
from titan.wire.messages import (
    BlobList,
    BlobMissing,
    Message,
    Read,
    ReadDone,
    RunUpdate,
    WatchRun,
    WhoAmI,
    YouAre,
    decode,
)

if TYPE_CHECKING:
    from titan.api.base import Command, Query
    from titan.api.jobs import JobView
    from titan.project.bundle import Bundle
    from titan.sdk.async_client import AsyncClient
    from titan.sdk.open_runs.files import JobFiles
    from titan.spec.model import BlobRef

T = TypeVar("T")
M = TypeVar("M", bound=Message)


class ClientCluster(Cluster):
    """The session of one client."""

    def __init__(self, client: AsyncClient) -> None:
        super().__init__()
        self._client = client
        self._user: tuple[object, str] | None = None  # with the credentials that it was asked for
        self._held_reads = asyncio.Semaphore(CALL_WAITS_MAX)
        self._stored: set[str] = set()  # bundles that this client has seen in the cluster
        # The digests of bundle and times, and an event for the end of the first try to store them.
        self._travelled: WeakKeyDictionary[object, tuple[Digest, Digest]] = WeakKeyDictionary()
        self._travelling: WeakKeyDictionary[object, asyncio.Event] = WeakKeyDictionary()
        self._uploads_checked_s = time.monotonic()

    def write(
        self, command: Command, *, attempt: AttemptId | None = None, needs: tuple[Digest, ...] = ()
    ) -> Coroutine[Any, Any, Any]:
        return self._client._write(command, attempt=attempt, needs=needs)

    async def read(
        self, query: Query, answer: type[T], *, stale: bool = False, wait_s: float = 0
    ) -> T:
        if not stale and not wait_s:
            return await self._client._read(query, answer)
        transport = self._client._transport
        asked = Read(query=msgspec.msgpack.encode(query), stale=stale, knows=VERSION)
        async with self._held_reads if wait_s else nullcontext():
            reply = await transport.call(
                asked, timeout_s=transport.deadline_s + wait_s, slow_s=wait_s
            )
        return msgspec.msgpack.decode(_expect(reply, ReadDone).value, type=answer)

    def follow(self, query: Query, answer: type[T]) -> AsyncGenerator[T, None]:
        return self._client._follow(query, answer)

    async def watch(self, request: WatchRun) -> AsyncGenerator[RunUpdate, None]:
        async with aclosing(self._client._transport.stream(lambda: request)) as pieces:
            async for piece in pieces:
                update = decode(piece) if isinstance(piece, bytes) else None
                if not isinstance(update, RunUpdate):
                    return
                yield update

    @property
    def is_connected(self) -> bool:
        return self._client._transport.known_version > 0

    async def version(self) -> int:
        return await self._client._transport.cluster_version()

    async def namespace(self) -> str:
        await self.version()  # a master tells the user's default namespace
        return self._client.namespace

    async def user(self) -> str | None:
        if not self._client.is_safe:
            return None
        credentials = self.attempt, self._client._transport._tls
        if self._user is None or self._user[0] != credentials:
            self._user = credentials, (await self._client._ask(WhoAmI(), YouAre)).name
        return self._user[1]

    async def put(self, blobs: Mapping[Digest, bytes]) -> None:
        await self._client._store_blobs(blobs)

    async def put_project(self, bundle: Bundle) -> tuple[Digest, Digest]:
        self._forget_old_uploads()
        if bundle in self._travelling:
            await self._travelling[bundle].wait()  # only for the first: time-outs must not add up
        if (known := self._travelled.get(bundle)) is not None:
            return known
        tried = self._travelling.setdefault(bundle, asyncio.Event())
        try:
            whole = await bundle.sealed(self._client._seal)
            digests = whole.digest, await self._client._times_of(whole)
            if not self._stored.issuperset(digests):
                await self._client._put_bundle(whole)
                self._stored.update(digests)
        finally:
            tried.set()
        self._travelled[bundle] = digests
        return digests

    def _forget_old_uploads(self) -> None:
        """A server may outlive all runs that hold its project, so it renews the project's lease."""
        if time.monotonic() - self._uploads_checked_s > BLOB_LEASE_MS_MIN / 1000 / 2:
            self._uploads_checked_s = time.monotonic()
            self._stored.clear()
            self._travelled.clear()

    async def renew(self, digests: tuple[Digest, ...]) -> Sequence[Digest]:
        reply = await self._client._transport.call(BlobMissing(digests=digests))
        return _expect(reply, BlobList).digests

    async def fetch(self, digest: Digest) -> bytes:
        return await self._client._fetched(digest)

    async def fetch_value(self, blob: BlobRef) -> bytearray:
        return await self._client._fetched_value(blob)

    def log(self, job: JobView, attempt: AttemptId, *, offset: int) -> AsyncIterator[bytes]:
        return self._client._attempt_log(job, attempt, follow=False, offset=offset, marks=True)

    def files(self) -> JobFiles:
        return self._client

    async def start_over(self) -> None:
        """The next attempt may have no right to the projects that this one has uploaded."""
        await super().start_over()
        self._stored.clear()
        self._travelled.clear()

    async def aclose(self) -> None:
        await super().aclose()
        await self._client._transport.close()
        self._client._objects.close()


def _expect(reply: Message, kind: type[M]) -> M:
    if not isinstance(reply, kind):
        raise ProtocolError(f"expected {kind.__name__}, got {type(reply).__name__}")
    return reply
