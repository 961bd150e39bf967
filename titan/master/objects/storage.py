"""A master's access to the buckets: it signs URLs, verifies uploads and reads objects.

Callers have already checked that the requester may read the blob, or may upload.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import re
import secrets
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from functools import partial
from http.client import HTTPResponse
from typing import Final

from titan.errors import Conflict, TitanError, Unavailable, UserError
from titan.fsm.files.objects import store_for
from titan.fsm.state.model import Blob, State
from titan.fsm.state.objects import ObjectStore
from titan.ids import Digest, is_digest
from titan.limits import OBJECT_BYTES_MAX, OBJECT_CLOCK_SKEW_MS, OBJECT_PART_BYTES
from titan.master.objects.bucket import Bucket, Credentials, ambient_credentials, upload_headers
from titan.spec.objects import BucketSettings, StoredObject, began_ms, object_key, part_sizes
from titan.wire.messages import (
    FinishObject,
    Message,
    ObjectDamaged,
    ObjectSpan,
    ObjectStored,
    ObjectUpload,
    Ok,
    StartObject,
)
from titan.wire.object_http import BadObject
from titan.wire.object_transfer import ObjectTransfers

log = logging.getLogger(__name__)

_TICKET: Final = re.compile(r"([0-9a-f]{16})-([0-9]{1,16})-[0-9a-f]{32}")

Record = Callable[[ObjectStored | ObjectDamaged], Awaitable[Message]]


class ObjectStorage:
    """`secret` decrypts a secret by name. `record` commits a fact, wherever the leader is."""

    def __init__(
        self,
        state: Callable[[], State],
        *,
        secret: Callable[[str], Awaitable[str]],
        record: Record,
        catch_up: Callable[[], Awaitable[None]],
        now_ms: Callable[[], int],
    ) -> None:
        self.state = state
        self.transfers = ObjectTransfers()
        self.read_bytes = 0  # by this master, since the process began
        self._secret = secret
        self._record = record
        self._catch_up = catch_up
        self._now_ms = now_ms

    async def bucket(self, settings: BucketSettings, store: str) -> Bucket:
        """Looks up the credentials. Raises `Unavailable`: the objects are still there."""
        if not settings.access_key:
            found = await asyncio.wrap_future(self.transfers.submit(ambient_credentials))
            return Bucket(settings, store, found)
        try:
            secret_key = (await self._secret(settings.secret)).strip()
        except TitanError as error:
            raise Unavailable(f"no credentials for {settings.url}: {error}") from None
        return Bucket(settings, store, Credentials(settings.access_key, secret_key))

    async def call(
        self,
        bucket: Bucket,
        method: str,
        key: str,
        *,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
    ) -> tuple[HTTPResponse, bytes]:
        """Make a small request for one object. Raises `StoreUnreachable` or `StoreRefused`."""
        url = bucket.url(method, key, headers=headers)
        call = partial(self.transfers.connections.call, ca=bucket.settings.ca, headers=headers)
        return await asyncio.wrap_future(
            self.transfers.submit(partial(call, body=body), method, url)
        )

    # --- reading ------------------------------------------------------------------------------

    async def span(self, blob: Blob, *, offset: int, length: int) -> ObjectSpan:
        """Grant a direct read of a blob that is in a bucket."""
        stored = blob.stored
        assert stored is not None
        bucket = await self.bucket(self.state().object_stores[stored.store].bucket, stored.store)
        return bucket.span(stored, digest=blob.digest, size=blob.size, offset=offset, length=length)

    async def read(self, blob: Blob, *, offset: int, length: int) -> AsyncGenerator[bytes, None]:
        """Yield verified bytes. Raises `Unavailable`, or `BadObject` after recording the damage."""
        stored = blob.stored
        assert stored is not None
        span = await self.span(blob, offset=offset, length=length)
        try:
            async with aclosing(self._read(span)) as pieces:
                async for piece in pieces:
                    yield piece
        except BadObject as error:
            # This master may not know yet that the object was moved or collected.
            await self._catch_up()
            now = self.state().blobs.get(blob.digest)
            if now is not None and now.stored == stored and not now.is_damaged:
                log.error("%s: %s", error, object_key(blob.digest, stored.name))
                with suppress(TitanError):  # the next reader reports it again
                    await self._record(ObjectDamaged(digest=blob.digest, name=stored.name))
            raise

    async def is_sound(self, blob: Blob) -> bool:
        """Read all of a blob's object. Raises `Unavailable`."""
        try:
            return await self._digest_of(await self.span(blob, offset=0, length=0)) == blob.digest
        except BadObject:
            return False

    async def _read(self, span: ObjectSpan) -> AsyncGenerator[bytes, None]:
        async with aclosing(self.transfers.read(span)) as pieces:
            async for piece in pieces:
                self.read_bytes += len(piece)
                yield piece

    # --- uploading ----------------------------------------------------------------------------

    def taking(self, size: int) -> ObjectStore | None:
        """Returns the store that takes a direct upload of this size now."""
        store = store_for(self.state(), size)
        return None if store is None or store.problem else store

    async def serve(
        self, message: Message, *, uploader: str = "", is_move: bool = False
    ) -> Message:
        """Answer `StartObject` or `FinishObject`."""
        assert isinstance(message, StartObject | FinishObject)
        if not is_digest(message.digest) or not 0 < message.size <= OBJECT_BYTES_MAX:
            raise UserError("an upload needs a SHA-256 and a size of at most 1 TiB")
        if isinstance(message, StartObject):
            return await self._start(message)
        stored = await self._verified(message)
        return await self._record(
            ObjectStored(
                digest=message.digest,
                size=message.size,
                stored=stored,
                uploader=uploader,
                is_move=is_move,
            )
        )

    async def _start(self, message: StartObject) -> Message:
        if (store := self.taking(message.size)) is None:
            return Ok()
        ticket = message.ticket or f"{store.id}-{self._now_ms()}-{secrets.token_hex(16)}"
        store, name = self._upload_of(ticket, message)
        sizes = part_sizes(message.size, part_bytes=OBJECT_PART_BYTES)
        blob = self.state().blobs.get(message.digest)
        is_published = blob is not None and blob.stored is not None and blob.stored.name == name
        if is_published or not 0 <= message.part < len(sizes):
            raise Conflict("the upload has no such part", reason="offset_mismatch")
        sha256 = message.digest if store.verifies and len(sizes) == 1 else ""
        headers = upload_headers(sizes[message.part], sha256=sha256)
        try:
            bucket = await self.bucket(store.bucket, store.id)
        except Unavailable as error:
            log.warning("%s", error)
            return Ok()
        key = object_key(message.digest, name, part=message.part)
        return ObjectUpload(
            ticket=ticket,
            part_bytes=OBJECT_PART_BYTES,
            url=bucket.url("PUT", key, headers=headers),
            headers=headers,
            ca=store.bucket.ca,
        )

    def _upload_of(self, ticket: str, of: StartObject | FinishObject) -> tuple[ObjectStore, str]:
        """The name is a hash of the ticket: readers see it, but cannot claim or overwrite it."""
        state, found = self.state(), _TICKET.fullmatch(ticket)
        if found and (store := state.object_stores.get(found[1])) and not store.is_detached:
            hashed = hashlib.sha256(f"{ticket} {of.digest} {of.size}".encode()).hexdigest()
            name = f"{found[2]}-{hashed[:32]}"
            is_timely = store.expired_ms <= began_ms(name) <= self._now_ms() + OBJECT_CLOCK_SKEW_MS
            if is_timely and name not in state.object_garbage:
                return store, name
        raise Conflict("the upload to object storage has expired")

    async def _verified(self, message: FinishObject) -> StoredObject:
        """Either the server has checked the SHA-256, or this master reads the content back."""
        store, name = self._upload_of(message.ticket, message)
        stored = StoredObject(
            store=store.id, name=name, part_bytes=OBJECT_PART_BYTES, checksums=message.checksums
        )
        try:
            bucket = await self.bucket(store.bucket, store.id)
            if store.verifies and message.size <= stored.part_bytes:
                response, _ = await self.call(bucket, "HEAD", object_key(message.digest, name))
                is_sound = response.getheader("content-length") == str(message.size)
            else:
                span = bucket.span(stored, digest=message.digest, size=message.size)
                is_sound = await self._digest_of(span) == message.digest
        except TitanError as error:
            raise Conflict(f"cannot verify the upload: {error}") from None
        if not is_sound:
            raise Conflict("the upload does not match its digest", reason="digest_mismatch")
        return stored

    async def _digest_of(self, span: ObjectSpan) -> Digest:
        content = hashlib.sha256()
        async with aclosing(self._read(span)) as pieces:
            async for piece in pieces:
                await asyncio.to_thread(content.update, piece)
        return Digest(content.hexdigest())
