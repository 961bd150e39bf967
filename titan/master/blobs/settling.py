"""Group commit of received blobs: those that complete together share their syncs."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from titan.limits import BLOB_SYNC_BATCHES_AT_ONCE
from titan.master.blobs.store import BlobStore, Received
from titan.wire.in_threads import uninterrupted


@dataclass(slots=True)
class _Batch:
    blobs: list[Received]
    errors: asyncio.Task[list[OSError | None]]


class Settling:
    """A blob waits only while earlier batches occupy the disk, and others join it meanwhile."""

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
