"""Blobs on their way in: files that grow, one per digest, and go on where they were cut off.

Owns `blobs/partial/`. What has come of a large blob stays there when its sender goes away, for an hour,
also through a restart of this master; whoever sends the same blob goes on behind it. A small one is
collected in memory. A complete file is believed only when its SHA-256 is its name, or when its checksums
are those of the master that has found it so. It settles in the store when it is durable.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections import deque
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from titan.common.system_calls import sync_data
from titan.errors import Conflict, LimitExceeded, TimedOut
from titan.ids import Digest, is_digest
from titan.limits import (
    BLOB_BLOCK_BYTES,
    BLOB_SMALL_BYTES,
    BLOB_STALL_S,
    BLOB_SYNC_BATCHES_AT_ONCE,
    BLOB_TAIL_BYTES,
    BLOB_UNSYNCED_BYTES,
    CHUNK_BYTES,
    PARTIAL_AGE_S,
    PARTIALS_IDLE_BYTES_MAX,
    PARTIALS_MAX,
)
from titan.master.blobs.direct_io import write_at
from titan.master.blobs.store import (
    BlobDamaged,
    BlobStore,
    BlockChecksums,
    Received,
    seal_of,
    uncache,
)
from titan.wire.in_threads import BatchWriter, undisturbed, uninterrupted

OFFSET_MISMATCH: Final = "offset_mismatch"
DIGEST_MISMATCH: Final = "digest_mismatch"
_MERGED_PIECE_BYTES: Final = 16 * 1024  # a sender may use tiny ones, and each costs an object


class Growth:
    """A growing file, for those who pass it on. Its newest pieces are in memory, so they are sent while
    this master still writes them; a reader that has fallen behind gets the rest from the file."""

    def __init__(self) -> None:
        self.is_stored = False  # it was complete before this upload, so no seal comes
        self._fd = -1
        self._tail: deque[bytes] = deque()
        self._tail_at = self._size = -1  # nothing is known yet
        self._seal = b""
        self._changed = asyncio.Event()

    def begin(self, path: Path, written: int) -> None:
        """The bytes are in this file, which may be renamed from now on."""
        self._fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self._tail_at = self._size = written
        self._wake()

    def set_content(self, pieces: Iterable[bytes]) -> None:
        """These are all the bytes, and there is no file yet."""
        self._tail.extend(pieces)
        self._tail_at, self._size = 0, sum(map(len, self._tail))
        self._wake()

    def close(self) -> None:
        """Nobody reads it any more."""
        if self._fd >= 0:
            os.close(self._fd)

    def add(self, piece: bytes, *, written: int) -> None:
        """The next piece has come, and the file has `written` bytes."""
        dropped_at = min(written, self._size + len(piece) - BLOB_TAIL_BYTES)
        while self._tail and self._tail_at + len(self._tail[0]) <= dropped_at:
            self._tail_at += len(self._tail.popleft())
        self._tail.append(piece)
        self._size += len(piece)
        self._wake()

    async def read(self, offset: int) -> bytes:
        """Wait until there is more than `offset` bytes, and return at most a chunk of them."""
        while self._size <= offset:
            await self._changed.wait()
        if offset < self._tail_at:
            wanted = min(CHUNK_BYTES, self._tail_at - offset)
            if piece := await undisturbed(os.pread, self._fd, wanted, offset):
                return piece
            raise OSError("the file of an upload was truncated")
        skipped, pieces = offset - self._tail_at, iter(self._tail)
        while skipped >= len(piece := next(pieces)):
            skipped -= len(piece)
        return piece[skipped : skipped + CHUNK_BYTES]

    async def will_be_sealed(self) -> bool:
        """Wait for `begin`; whether `verify` is to come."""
        while self._size < 0:
            await self._changed.wait()
        return not self.is_stored

    def verify(self, seal: bytes) -> None:
        """The bytes are those of the digest."""
        self._seal = seal
        self._wake()

    async def seal(self) -> bytes:
        """Wait for `verify`."""
        while not self._seal:
            await self._changed.wait()
        return self._seal

    def _wake(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()


class Uploads:
    """See the module."""

    def __init__(self, store: BlobStore) -> None:
        self._store = store
        self._settling = Settling(store)
        self._locks: dict[Digest, tuple[asyncio.Lock, int]] = {}  # with how many want it
        self._cut_off: dict[Digest, _Part] = {}  # with their sums, the oldest first
        self.received_bytes = 0  # since the process began
        store.partials.mkdir(exist_ok=True)

    def path(self, digest: Digest) -> Path:
        """Where the part of the blob is that has come."""
        return self._store.partial(digest)

    def offset(self, digest: Digest) -> int:
        """How many bytes of the blob are here."""
        is_readable = digest not in self._store.health.unreadable
        if is_readable and (size := self._store.packs.size_of(digest)) is not None:
            return size
        for path in [self._store.path(digest)] * is_readable + [self.path(digest)]:
            with contextlib.suppress(OSError):
                return path.stat().st_size
        return 0

    def is_receiving(self, digest: Digest) -> bool:
        """Whether somebody sends this blob now."""
        return digest in self._locks

    async def wait_idle(self, digest: Digest) -> None:
        """Wait for those who send this blob now."""
        async with self._alone(digest):
            return

    async def receive(
        self,
        digest: Digest,
        size: int,
        pieces: AsyncIterator[bytes],
        *,
        offset: int = 0,
        growth: Growth | None = None,
        is_sealed: bool = False,
    ) -> None:
        """Store a stream that begins at `offset` of the blob; a second sender waits for the first.

        `is_sealed`: another master sends all of it, then its seal (see `PutBlob`).

        Raises `Conflict` when `offset` is behind what is here, or when the bytes are not those of
        `digest`; `DiskFull`. When the stream is cut off, what has come stays.
        """
        async with self._alone(digest):
            packed = None
            with contextlib.suppress(BlobDamaged):  # This upload then replaces it.
                packed = await self._store.read_packed(digest)
            if packed is not None and len(packed) != size:
                raise _mismatch(len(packed), size)
            if self._store.has(digest):  # the sender before this one was faster
                if growth is not None:
                    growth.is_stored = True
                    if packed is None:
                        growth.begin(self._store.path(digest), size)
                    else:
                        growth.set_content([packed])
                return
            self._store.check_room(size - offset)
            if not offset and size <= BLOB_SMALL_BYTES:
                await self._receive_small(
                    [(digest, size)], pieces, growth=growth, is_sealed=is_sealed
                )
                return
            part = _Part(self.path(digest), offset, has_digest=not is_sealed)
            try:
                await undisturbed(self._open, part, self._cut_off.pop(digest, None))
                if growth is not None:
                    growth.begin(part.path, part.size)
                self._remember(digest, part)
                seal = await self._copy(part, pieces, size=size, growth=growth)
                self._cut_off.pop(digest, None)
                await self._finish(part, digest, size=size, seal=seal, growth=growth)
            finally:
                part.close()

    async def receive_group(
        self,
        blobs: Sequence[tuple[Digest, int]],
        pieces: AsyncIterator[bytes],
        *,
        growth: Growth | None = None,
        is_sealed: bool = False,
        is_hashed: bool = False,
    ) -> None:
        """Store small, distinct blobs from one stream; none if one is wrong. Raises like `receive`.

        `is_hashed`: this master has computed the digests from these very bytes.
        """
        async with contextlib.AsyncExitStack() as locks:
            for digest, _ in sorted(blobs):  # in one order, so that two groups cannot deadlock
                await locks.enter_async_context(self._alone(digest))
            self._store.check_room(sum(size for _, size in blobs))
            await self._receive_small(
                blobs, pieces, growth=growth, is_sealed=is_sealed, is_hashed=is_hashed
            )

    async def _receive_small(
        self,
        blobs: Sequence[tuple[Digest, int]],
        pieces: AsyncIterator[bytes],
        *,
        growth: Growth | None,
        is_sealed: bool,
        is_hashed: bool = False,
    ) -> None:
        """Hashing them here is cheaper than a switch to a thread; the one that syncs them also writes."""
        received, sums, has_digest = [], [], not (is_sealed or is_hashed)
        for digest, size in blobs:
            summing = BlockChecksums(has_digest=has_digest)
            content = await self._collect(pieces, size, summing)
            if has_digest and summing.digest != digest:
                raise _mismatch(size, size)
            received.append(Received(self.path(digest), digest, content=content))
            sums.append(summing)
        total, seal = sum(size for _, size in blobs), seal_of(sums)
        if is_sealed and await _next(pieces) != seal:
            raise _mismatch(total, total)
        while not is_sealed and (piece := await _next(pieces)) is not None:
            if piece:
                raise _too_large(total)
        if growth is not None:
            growth.set_content(piece for one in received for piece in one.content)
            growth.verify(seal)
        await self._settling.settle(*(one for one in received if not self._store.has(one.digest)))

    async def _collect(
        self, pieces: AsyncIterator[bytes], size: int, summing: BlockChecksums
    ) -> list[bytes]:
        content, left = list[bytes](), size
        while left:
            if (piece := await _next(pieces)) is None:
                raise _mismatch(size - left, size)
            if len(piece) > left:
                raise _too_large(size)
            left -= len(piece)
            self.received_bytes += len(piece)
            summing.update(piece)
            if content and len(content[-1]) < _MERGED_PIECE_BYTES:
                content[-1] += piece
            elif piece:
                content.append(piece)
        return content

    def _open(self, part: _Part, before: _Part | None) -> None:
        self._make_room()
        part.open(before)

    def _remember(self, digest: Digest, part: _Part) -> None:
        """Whoever goes on behind it need not read it all again, as the slowest master does with every
        blob: its copy is cut off once enough others have theirs."""
        self._cut_off[digest] = part
        if len(self._cut_off) > PARTIALS_MAX:
            del self._cut_off[next(iter(self._cut_off))]

    async def _copy(
        self, part: _Part, pieces: AsyncIterator[bytes], *, size: int, growth: Growth | None
    ) -> bytes:
        """Append the stream, also what has come when it is cut off. Returns its seal, if it has one."""
        writer, at = BatchWriter(part.append, part.add_to_sums), part.size
        try:
            while (piece := await _next(pieces)) is not None:
                if at == size and not part.has_digest:
                    return piece
                at += len(piece)
                if at > size:
                    part.path.unlink(missing_ok=True)
                    raise _too_large(size)
                self.received_bytes += len(piece)
                if growth is not None and piece:
                    growth.add(piece, written=part.size)
                await writer.add(piece, is_last=at == size)
        finally:
            await writer.close()
        return b""

    async def _finish(
        self, part: _Part, digest: Digest, *, size: int, seal: bytes, growth: Growth | None
    ) -> None:
        summing = part.summing
        if part.size != size or not summing.matches(digest, seal=seal):
            part.path.unlink(missing_ok=True)
            raise _mismatch(part.size, size)
        if growth is not None:
            growth.verify(summing.seal())
        await self._settling.settle(Received(part.path, digest, fd=part.fd, sums=summing.sums()))

    @contextlib.asynccontextmanager
    async def _alone(self, digest: Digest) -> AsyncIterator[None]:
        lock, users = self._locks.get(digest, (asyncio.Lock(), 0))
        self._locks[digest] = (lock, users + 1)
        try:
            async with lock:
                yield
        finally:
            users = self._locks[digest][1] - 1
            if users:
                self._locks[digest] = (lock, users)
            else:
                del self._locks[digest]

    def _make_room(self) -> None:
        """Drop parts that nobody sends to any more when they are old, too many or too large."""
        found: list[tuple[float, int, Path]] = []
        for path in self._store.partials.iterdir():
            with contextlib.suppress(FileNotFoundError):
                seen = path.stat()
                if not is_digest(path.name):
                    path.unlink()
                elif Digest(path.name) not in self._locks:
                    found.append((seen.st_mtime, seen.st_size, path))
        found.sort()
        kept_bytes = sum(size for _, size, _ in found)
        too_many = len(found) - PARTIALS_MAX
        too_old_s = time.time() - PARTIAL_AGE_S
        for number, (written_s, size, path) in enumerate(found):
            if written_s < too_old_s or number < too_many or kept_bytes > PARTIALS_IDLE_BYTES_MAX:
                path.unlink(missing_ok=True)
                kept_bytes -= size


def _too_large(size: int) -> LimitExceeded:
    return LimitExceeded(f"the upload is larger than the {size} bytes it announced")


def _mismatch(received: int, size: int) -> Conflict:
    return Conflict(
        f"the upload does not match its digest (received {received} of {size} bytes)",
        reason=DIGEST_MISMATCH,
        hint="the file changed while it was read; send it again",
    )


async def _next(pieces: AsyncIterator[bytes]) -> bytes | None:
    try:
        async with asyncio.timeout(BLOB_STALL_S):
            return await anext(pieces, None)
    except TimeoutError:
        raise TimedOut("the sender of a blob has stopped sending") from None


class _Part:
    """A partial file that is appended to, with the sums of what is in it."""

    def __init__(self, path: Path, offset: int, *, has_digest: bool) -> None:
        """It goes on behind the first `offset` bytes."""
        self.path = path
        self.size = offset
        self.has_digest = has_digest
        self.summing = BlockChecksums(has_digest=has_digest)
        self.fd = -1
        self._synced = self._summed = offset
        self._left_ns = 0  # the time of the file when it was closed

    def open(self, before: _Part | None) -> None:
        """Cut off what is beyond, and sum up what is there unless it is as `before` left it. Blocks."""
        self.fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)
        seen = os.fstat(self.fd)
        there = seen.st_size
        if there < self.size:
            raise Conflict(
                f"{there} bytes of this blob were received, not {self.size}", reason=OFFSET_MISMATCH
            )
        if there > self.size:
            os.ftruncate(self.fd, self.size)
        now = (self.size, seen.st_ctime_ns, self.has_digest)
        if before is not None and (before._summed, before._left_ns, before.has_digest) == now:
            self.summing = before.summing
            return
        for at in range(0, self.size, BLOB_BLOCK_BYTES):
            length = min(BLOB_BLOCK_BYTES, self.size - at)
            self.summing.update(os.pread(self.fd, length, at))

    def add_to_sums(self, pieces: list[bytes]) -> None:
        """Hash bytes while another thread appends them, which mostly waits for the disk. Blocks."""
        for piece in pieces:
            self.summing.update(piece)
            self._summed += len(piece)

    def append(self, pieces: list[bytes]) -> None:
        """Add bytes. Blocks."""
        first, end = 0, self.size
        for count, piece in enumerate(pieces, start=1):
            end += len(piece)
            if count == len(pieces) or end - self._synced >= BLOB_UNSYNCED_BYTES:
                self._write(pieces[first:count])
                first = count

    def _write(self, pieces: list[bytes]) -> None:
        write_at(self.fd, pieces, offset=self.size)
        self.size += sum(map(len, pieces))
        if self.size - self._synced >= BLOB_UNSYNCED_BYTES:
            sync_data(self.fd)
            uncache(self.fd, start=self._synced - BLOB_UNSYNCED_BYTES)
            self._synced = self.size

    def close(self) -> None:
        """Stop using it. No thread uses it now."""
        if self.fd >= 0:
            self._left_ns = os.fstat(self.fd).st_ctime_ns
            os.close(self.fd)
            self.fd = -1


@dataclass(slots=True)
class _Batch:
    blobs: list[Received]
    errors: asyncio.Task[list[OSError | None]]


class Settling:
    """Group commit of received blobs: those that complete together share their syncs.

    A blob waits only while earlier batches occupy the disk, and others join it meanwhile.
    """

    def __init__(self, store: BlobStore) -> None:
        self._store = store
        self._slots = asyncio.Semaphore(BLOB_SYNC_BATCHES_AT_ONCE)
        self._open: _Batch | None = None

    async def settle(self, *received: Received) -> None:
        """Makes the blobs durable under their digests. Raises `OSError`.

        A cancellation takes effect afterwards, because a thread uses the file's descriptor.
        """
        if self._open is None:
            blobs: list[Received] = []
            self._open = _Batch(blobs, asyncio.create_task(self._sync(blobs), name="sync blobs"))
        batch, place = self._open, len(self._open.blobs)
        batch.blobs += received
        for error in (await uninterrupted(batch.errors))[place : place + len(received)]:
            if error:
                raise error

    async def _sync(self, blobs: list[Received]) -> list[OSError | None]:
        async with self._slots:
            self._open = None
            return await asyncio.to_thread(self._store.settle, blobs)
