"""Group commit for a worker's small uploads: those that wait at the same time are sent as one.

A group shares its messages, syncs and log entry, which cost more than the bytes of a small blob. It gets
one try. If that fails, each file is uploaded on its own, with its own retries and its own error.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from titan.errors import TitanError
from titan.ids import Digest
from titan.limits import BLOB_GROUP_BLOBS_MAX, BLOB_GROUP_BYTES_MAX, BLOB_GROUPS_AT_ONCE

log = logging.getLogger(__name__)

Files = Mapping[Digest, tuple[Path, int]]  # with their sizes
Sent = Collection[Digest] | None  # None: each must be uploaded on its own


class _Waiting(NamedTuple):
    digest: Digest
    path: Path
    size: int
    sent: asyncio.Future[Sent]


class UploadGroups:
    """See the module. `send` publishes a group and returns the blobs that the cluster lacked."""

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
