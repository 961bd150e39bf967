"""A blob from the masters into a file: resumed after every break, believed only with the right digest."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Final, Protocol

from titan.errors import NotFound, Unavailable
from titan.exec.attempt_errors import CannotStart
from titan.files.fast_digests import is_fast_digest
from titan.ids import Digest
from titan.limits import BLOB_UNTHREADED_BYTES, OBJECT_OUTAGE_S, OBJECT_RECHECK_MS
from titan.wire.blob_transfer import HashedFile
from titan.wire.in_threads import BatchWriter, remove_file
from titan.wire.object_transfer import StoreOutage

log = logging.getLogger(__name__)

WRONG_MAX: Final = 3  # whole fetches that arrive damaged
FRUITLESS_MAX: Final = 20  # connections in a row that bring no byte


class BlobSource(Protocol):
    """Where blobs come from."""

    async def wait_ready(self) -> None:
        """Until there is somebody to ask."""

    def fetch(self, digest: Digest, *, offset: int) -> AsyncIterator[bytes]:
        """The blob's bytes from `offset`. Raises `NotFound`, `Unavailable`."""


async def download(
    source: BlobSource, digest: Digest, part: Path, *, what: str, bytes_max: int = 0
) -> None:
    """Complete `part`. Raises `CannotStart` when it cannot be had at all, `Unavailable` when not now."""
    for _ in range(WRONG_MAX):
        with part.open("a+b") as opened:
            begin = partial(HashedFile, opened, is_fast=is_fast_digest(digest))
            file = await asyncio.to_thread(begin) if opened.tell() else begin()
            await _complete(source, digest, file, what=what, bytes_max=bytes_max)
        if file.digest == digest:
            return
        log.warning("%s %s arrived damaged; fetching it again", what, digest)
        remove_file(part)
    kind = "BLAKE3" if is_fast_digest(digest) else "SHA-256"
    raise CannotStart(f"{what} {digest} arrived damaged: {kind} mismatch")


async def _complete(
    source: BlobSource, digest: Digest, file: HashedFile, *, what: str, bytes_max: int
) -> None:
    fruitless, cause, progress_s = 0, "", time.monotonic()
    while fruitless < FRUITLESS_MAX:
        await source.wait_ready()
        before = file.size
        try:
            await _append(source, digest, file, what=what, bytes_max=bytes_max)
        except NotFound as error:
            raise CannotStart(f"{what} {digest} not found in the cluster: {error}") from None
        except Unavailable as error:
            cause = str(error)
            progress_s = time.monotonic() if file.size > before else progress_s
            if isinstance(error, StoreOutage) and time.monotonic() < progress_s + OBJECT_OUTAGE_S:
                log.info("%s %s waits for object storage: %s", what, digest, error)
                await asyncio.sleep(OBJECT_RECHECK_MS / 1000)
                continue
            fruitless = 0 if file.size > before else fruitless + 1
            log.info("%s %s interrupted: %s", what, digest, error)
            await asyncio.sleep(0.01 * fruitless)
            continue
        return
    raise Unavailable(f"{what} {digest} could not be fetched: {cause}")


async def _append(
    source: BlobSource, digest: Digest, file: HashedFile, *, what: str, bytes_max: int
) -> None:
    writer, size = BatchWriter(file.extend), file.size
    try:
        async for piece in source.fetch(digest, offset=size):
            size += len(piece)
            if bytes_max and size > bytes_max:
                raise CannotStart(f"{what} {digest} is larger than {bytes_max} bytes")
            await writer.add(piece)
    finally:
        await writer.close(unthreaded_bytes=BLOB_UNTHREADED_BYTES)
