"""Work on files that an event loop leaves to a thread."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, TypeVar

from titan.common.system_calls import O_REFER
from titan.limits import (
    BLOB_BATCH_BYTES,
    BLOB_GROUP_BYTES_MAX,
    BLOB_GROUPS_AT_ONCE,
    LARGE_FILE_BYTES,
)

T = TypeVar("T")
_BATCH_PIECES_MAX: Final = 64  # a sender may use tiny pieces


async def undisturbed(work: Callable[..., T], *arguments: Any) -> T:
    """`asyncio.to_thread`, but a cancellation counts only when the thread is through.

    A cancelled `to_thread` leaves its thread running. Whoever then closes the descriptor that the thread
    writes to gives its number away: the next file that is opened gets the bytes, and that may be the log.
    """
    call = functools.partial(contextvars.copy_context().run, work, *arguments)
    return await uninterrupted(asyncio.get_running_loop().run_in_executor(None, call))


async def uninterrupted(running: asyncio.Future[T]) -> T:
    """The result. A cancellation of the caller does not reach the future, and counts when it is done."""
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        while not running.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait((running,))
        running.exception()  # whoever asked has gone
        raise


class BatchWriter:
    """Passes one batch of pieces to the consumers, each in a thread, while the next one arrives."""

    def __init__(self, *consumers: Callable[[list[bytes]], None]) -> None:
        self._consumers = consumers
        self._batch: list[bytes] = []
        self._writing: asyncio.Future[list[BaseException | None]] | None = None

    async def add(self, piece: bytes, *, is_last: bool = False) -> None:
        """Waits while the previous batch is being written, and raises its error."""
        self._batch.append(piece)
        is_full = sum(map(len, self._batch)) >= BLOB_BATCH_BYTES
        if is_last or is_full or len(self._batch) >= _BATCH_PIECES_MAX:
            await self._start()

    async def close(self, *, unthreaded_bytes: int = 0) -> None:
        """Write the rest. However this ends, no thread uses the file afterwards.

        A whole transfer of at most `unthreaded_bytes` is written in the calling thread.
        """
        if self._writing is None and 0 < sum(map(len, self._batch)) <= unthreaded_bytes:
            batch, self._batch = self._batch, []
            for consumer in self._consumers:
                consumer(batch)
        await self._start()
        await self._wait()

    async def _wait(self) -> None:
        if self._writing is not None:
            errors = await uninterrupted(self._writing)
            for error in filter(None, errors):
                raise error  # a failure stays, so nothing is written after a gap

    async def _start(self) -> None:
        await self._wait()
        if self._batch:
            batch, self._batch = self._batch, []
            start = asyncio.get_running_loop().run_in_executor
            running = [start(None, consumer, batch) for consumer in self._consumers]
            self._writing = asyncio.gather(*running, return_exceptions=True)


@functools.cache
def keep_transfer_buffers() -> None:
    """glibc returns freed memory to the kernel at once, so each piece of a blob would fault its pages in
    again. Freeing one larger block raises that threshold (mallopt(3)); the block is never touched."""
    bytes(BLOB_GROUP_BYTES_MAX * BLOB_GROUPS_AT_ONCE)


def remove_file(path: Path) -> None:
    """Remove a file, if it is there. Its name is gone at once; a thread gives back the blocks of a large
    one, which takes seconds for some gigabytes and happens when its last descriptor is closed."""
    try:
        held = os.open(path, O_REFER | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    except OSError:  # Without `O_PATH`, a link or an unreadable file cannot be held.
        path.unlink(missing_ok=True)
        return
    try:
        path.unlink(missing_ok=True)
    finally:
        close_file(held)


def close_file(fd: int) -> None:
    """Close a descriptor that may be the last one of a removed file."""
    if os.fstat(fd).st_size < LARGE_FILE_BYTES:
        os.close(fd)
    else:
        threading.Thread(target=os.close, args=(fd,), name="titan-remove").start()
