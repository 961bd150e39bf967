"""Uploading and downloading files by their digest: streamed, resumed where cut off, and checked."""

from __future__ import annotations

import asyncio
import hashlib
import io
import os
import stat
import tempfile
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, TypeVar, cast

import msgspec

from titan.api.files import LinkBlobs
from titan.common import progress
from titan.common.atomic_files import replacing
from titan.common.concurrently import each, together
from titan.errors import Conflict, Unavailable, UserError
from titan.ids import Digest
from titan.limits import (
    BLOB_CACHED_BYTES_MAX,
    BLOB_GROUPS_AT_ONCE,
    BLOB_SMALL_BYTES,
    BUNDLE_TRANSFERS_AT_ONCE,
    CALL_UPLOADS_AT_ONCE,
    CHANNEL_WINDOW_BYTES,
    UPLOAD_BYTES_PER_S_MIN,
)
from titan.project.bundle import Bundle
from titan.project.bundle_parts import read_groups, write_tar
from titan.project.bundle_upload import store_parts
from titan.sdk.jobs.packing import digest_of
from titan.sdk.replaced_files import mode_for
from titan.spec.blob_index import INDEX_BYTES_MAX, BlobIndex, is_index
from titan.spec.model import BlobRef
from titan.wire.blob_transfer import HashedFile, ask_offset, in_groups, upload, upload_group
from titan.wire.connection import Connection
from titan.wire.messages import (
    BlobAt,
    BlobList,
    BlobMissing,
    GetBlob,
    Message,
    ObjectSpan,
    Seal,
    Sealed,
)

if TYPE_CHECKING:
    from titan.sdk.session import Session


T = TypeVar("T")
_DAMAGED_MAX = 3  # downloads that arrive damaged


class _PartsTarget:
    """The cluster, for `store_parts`."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def missing(self, digests: tuple[Digest, ...]) -> Sequence[Digest]:
        """Those that must be sent."""
        asked = self._session.transport.call(BlobMissing(digests=digests))
        reply, _ = await together(asked, self._ask_place(digests[0]))
        return cast("BlobList", reply).digests

    async def _ask_place(self, digest: Digest) -> None:
        """Learn where groups go, so that they need not ask one by one."""
        transport, objects = self._session.transport, self._session.objects

        def ask(connection: Connection, left_s: float) -> Awaitable[BlobAt]:
            size, time_s = CHANNEL_WINDOW_BYTES, transport.try_s(left_s)
            return ask_offset(connection, digest, size, objects=objects, timeout_s=time_s)

        await transport.retry(ask, timeout_s=transport.deadline_s)

    async def put(self, blobs: Mapping[Digest, bytes]) -> None:
        """Store blobs, in one upload where the cluster takes that."""
        is_large = any(len(data) > CHANNEL_WINDOW_BYTES for data in blobs.values())
        if is_large or not await self._session.blobs.put_group(blobs, are_missing=True):
            for digest, data in blobs.items():
                await self._session.blobs.put(
                    digest, len(data), partial(io.BytesIO, data), shared=True
                )

    async def link(self, indexes: tuple[BlobIndex, ...]) -> Sequence[Digest]:
        """Returns the indexes that are incomplete."""
        return cast("list[Digest]", await self._session.write(LinkBlobs(indexes=indexes)))


class Blobs:
    """The files of a session, by digest."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self.bytes_uploaded = 0

    async def put_all(self, blobs: Mapping[Digest, bytes]) -> None:
        """Large arguments, before anything refers to them. What the cluster has is not sent."""
        if not blobs:
            return
        alone = dict(blobs)
        small = {key: data for key, data in blobs.items() if len(data) <= BLOB_CACHED_BYTES_MAX}

        async def store_group(group: Mapping[Digest, bytes]) -> None:
            if len(group) > 1 and await self.put_group(group):
                for digest in group:
                    del alone[digest]

        async def store(digest: Digest) -> None:
            await self.put(digest, len(blobs[digest]), partial(io.BytesIO, blobs[digest]))

        await each(list(in_groups(small)), store_group, at_once=BLOB_GROUPS_AT_ONCE)
        await each(alone, store, at_once=CALL_UPLOADS_AT_ONCE)

    async def put_file(self, path: str | os.PathLike[str]) -> tuple[Digest, int]:
        """Store one file in the cluster; its digest and size. What is there already is not sent."""
        file = Path(path)
        if not stat.S_ISREG((await asyncio.to_thread(file.stat)).st_mode):
            raise UserError(
                f"{file} is not a regular file", hint="save its content to a file, and upload that"
            )
        digest = await asyncio.to_thread(digest_of, file)
        with await asyncio.to_thread(file.open, "rb") as stream:
            size = os.fstat(stream.fileno()).st_size
            await self.put(digest, size, lambda: stream)
        return digest, size

    async def seal(self, contents: Sequence[bytes]) -> Sequence[bytes]:
        """Have private files or variables encrypted for the namespace."""
        return (await self._session.ask(Seal(contents=tuple(contents)), Sealed)).contents

    async def put_bundle(self, bundle: Bundle) -> None:
        assert not bundle.private, "the bundle is not sealed"
        if bundle.parts is not None:
            await store_parts(bundle.parts, _PartsTarget(self._session))
            return
        if not (times := await self.times_of(bundle)):
            await self.put(bundle.digest, bundle.size, bundle.rewind)
            return
        await together(
            self.put(bundle.digest, bundle.size, bundle.rewind),
            self.put(times, len(bundle.times), lambda: io.BytesIO(bundle.times)),
        )

    async def get_bundle(self, digest: Digest, path: Path) -> None:
        """Download a bundle to `path` as a tar or zip archive, whatever its format."""
        await self.get(digest, path)
        with await asyncio.to_thread(path.open, "r+b") as file:
            head = file.read(INDEX_BYTES_MAX + 1)
            if not is_index(head):
                return
            file.seek(0)
            file.truncate()
            try:
                groups = await read_groups(head, self.load)
                total = sum(one.packed_bytes for one in groups)
                with progress.shown("Downloading the project", total_bytes=total):
                    await write_tar(groups, self.load, out=file)
            except ValueError as error:
                raise UserError(f"bundle {digest[:12]}…: {error}") from None

    async def times_of(self, bundle: Bundle | None) -> Digest:
        """The digest of the modification times that `put_bundle` stores; "" if it stores none."""
        if bundle is None or not bundle.times:
            return Digest("")
        return Digest(hashlib.sha256(bundle.times).hexdigest())

    def _upload_s(self, size: int, *, shared: bool) -> float:
        """The time for an upload. The parts of a project share the link."""
        shares = BUNDLE_TRANSFERS_AT_ONCE if shared else 1
        return self._session.transport.deadline_s + shares * size / UPLOAD_BYTES_PER_S_MIN

    async def put(
        self, digest: Digest, size: int, stream: Callable[[], IO[bytes]], *, shared: bool = False
    ) -> None:
        """Send a blob unless the cluster holds it; after a failure, what the next master lacks."""
        time_s = self._upload_s(size, shared=shared)

        async def put(connection: Connection, left_s: float) -> None:
            sent = await upload(
                connection,
                digest,
                size,
                line.reading(stream()),
                timeout_s=left_s,
                question_s=self._session.transport.try_s(left_s),
                objects=self._session.objects,
            )
            self.bytes_uploaded += sent

        with progress.shown("Uploading", total_bytes=size) as line:
            await self._session.transport.retry(put, timeout_s=time_s, uploads=True)

    async def put_group(self, blobs: Mapping[Digest, bytes], *, are_missing: bool = False) -> bool:
        """Store small blobs in one upload. Return False if the cluster needs them one by one."""
        transport = self._session.transport
        files = {digest: (data, len(data)) for digest, data in blobs.items()}

        async def put(connection: Connection, left_s: float) -> Collection[Digest] | None:
            return await upload_group(
                connection,
                files,
                timeout_s=left_s,
                question_s=transport.try_s(left_s),
                objects=self._session.objects,
                are_missing=are_missing,
            )

        size = sum(map(len, blobs.values()))
        time_s = self._upload_s(size, shared=True)
        sent = await transport.retry(put, timeout_s=time_s, uploads=True)
        if sent is not None:
            self.bytes_uploaded += sum(len(blobs[one]) for one in sent)
            with progress.shown("Uploading", total_bytes=size) as line:
                line.advance(size)
        return sent is not None

    async def get(
        self,
        digest: Digest,
        path: Path,
        *,
        offset: int = 0,
        length: int = 0,
        mode: int = 0o644,
        gives_up: bool = False,
    ) -> None:
        """Bring a blob, or a piece of one, to `path`; a whole one is checked. Nobody sees half of it.

        Raises `NotFound`, `Unavailable`, `OSError`. `gives_up`: see `GetBlob`.
        """
        path.parent.mkdir(parents=True, exist_ok=True)
        with replacing(path, durable=False, mode=0o600, concurrent=True) as file:
            for _ in range(_DAMAGED_MAX):
                hashed = HashedFile(file)
                await self.download(
                    digest, hashed.write, offset=offset, length=length, gives_up=gives_up
                )
                if length or hashed.digest == digest:
                    break
                file.truncate(0)
            else:
                raise Unavailable(f"blob {digest[:12]}… arrived damaged")
            os.fchmod(file.fileno(), mode_for(path, mode))

    async def download(
        self,
        digest: Digest,
        write: Callable[[bytes], None],
        *,
        offset: int,
        length: int,
        gives_up: bool = False,
        blocks: bool = True,
    ) -> None:
        asked = GetBlob(digest=digest, offset=offset, length=length, direct=True, gives_up=gives_up)
        with progress.shown("Downloading", total_bytes=length) as line:
            async with aclosing(self._pieces(asked)) as pieces:
                async for piece in pieces:
                    await asyncio.to_thread(write, piece) if blocks else write(piece)
                    line.advance(len(piece))

    async def _pieces(self, asked: GetBlob) -> AsyncGenerator[bytes, None]:
        got = 0

        def request() -> Message:
            left = asked.length - got if asked.length else 0
            return msgspec.structs.replace(asked, offset=asked.offset + got, length=left)

        async for item in self._session.transport.stream(request):
            if isinstance(item, ObjectSpan):
                async for piece in self._session.objects.download(item, self._pieces):
                    yield piece
            elif isinstance(item, bytes):
                yield item
                got += len(item)
                if got == asked.length:
                    break

    async def read(self, digest: Digest, *, offset: int = 0, length: int = 0) -> bytes:
        """A blob, or a piece of one, that fits into memory."""
        pieces: list[bytes] = []
        await self.download(digest, pieces.append, offset=offset, length=length, blocks=False)
        return b"".join(pieces)

    async def fetch(self, digest: Digest) -> bytes:
        """A whole blob that may be large, checked."""
        return await self._through_file(digest, Path.read_bytes)

    async def fetch_value(self, blob: BlobRef) -> bytearray:
        """The same in writable memory, which arrays use without another copy."""
        if blob.size <= BLOB_SMALL_BYTES:
            return bytearray(await self.load(blob.digest))
        return await self._through_file(blob.digest, _content_of)

    async def _through_file(self, digest: Digest, read: Callable[[Path], T]) -> T:
        with tempfile.TemporaryDirectory(prefix="titan-output-") as folder:
            file = Path(folder) / "output"
            await self.get(digest, file)
            return await asyncio.to_thread(read, file)

    async def load(self, digest: Digest) -> bytes:
        """A whole small blob, checked."""
        for _ in range(_DAMAGED_MAX):
            got = await self.read(digest)
            if hashlib.sha256(got).hexdigest() == digest:
                return got
        raise Conflict(f"blob {digest[:12]}… arrived damaged", reason="digest_mismatch")


def _content_of(path: Path) -> bytearray:
    with path.open("rb") as file:
        content = bytearray(os.fstat(file.fileno()).st_size)
        del content[file.readinto(content) :]
    return content
