"""Reading a bundle on a master, as an archive whatever its format."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from functools import partial
from typing import IO

from titan.errors import LimitExceeded
from titan.ids import Digest
from titan.limits import BUNDLE_BYTES_MAX, BUNDLE_LISTING_BYTES_MAX
from titan.master.blobs.keeper import BlobKeeper
from titan.project.bundle_parts import read_groups, write_tar
from titan.spec.blob_index import MAGIC, is_index


async def write_archive(blobs: BlobKeeper, digest: Digest, *, out: IO[bytes]) -> None:
    """Raises `TitanError`, and `ValueError` for a damaged bundle."""
    load = partial(_load, blobs)
    if is_index(await load(digest, length=len(MAGIC))):
        await write_tar(await read_groups(await load(digest), load), load, out=out)
        return
    async with aclosing(blobs.stream(digest, 0, 0)) as pieces:
        async for piece in pieces:
            if out.tell() > BUNDLE_BYTES_MAX:
                raise LimitExceeded(f"larger than {BUNDLE_BYTES_MAX} bytes")
            await asyncio.to_thread(out.write, piece)


async def _load(blobs: BlobKeeper, digest: Digest, *, length: int = 0) -> bytes:
    data = bytearray()
    async with aclosing(blobs.stream(digest, 0, length)) as pieces:
        async for piece in pieces:
            data += piece
            if len(data) > BUNDLE_LISTING_BYTES_MAX:
                raise ValueError("a part of the bundle is too large")
    return bytes(data)
