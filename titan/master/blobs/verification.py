"""Verifies a master's copies of blobs by reading them, before another master is removed.

That can take longer than a request may, so a thread goes on reading while the client retries. A result
counts only while its file is unchanged, and is forgotten after a while, because disks also fail silently.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from titan.ids import Digest
from titan.limits import BLOB_VERIFIED_S, BLOB_VERIFY_WAIT_S
from titan.master.blobs.store import BlobStore

log = logging.getLogger(__name__)

_FileVersion = tuple[int, ...]


class Findings(NamedTuple):
    """The blobs whose copies are missing, damaged or unreadable."""

    lacking: list[Digest]
    is_complete: bool  # Otherwise some copies have not been read yet.


class Verification:
    """Finds out of which blobs a store has no good copy."""

    def __init__(self, store: BlobStore) -> None:
        self._store = store
        self._whole: dict[Digest, _FileVersion] = {}
        self._unreadable: dict[Digest, _FileVersion] = {}
        self._reading: asyncio.Future[Findings] | None = None
        self._expiry: asyncio.TimerHandle | None = None
        self._closed = threading.Event()

    async def check(self, digests: Sequence[Digest]) -> Findings:
        """Return what is known about these blobs after reading for up to `BLOB_VERIFY_WAIT_S`."""
        lacking, unread = await asyncio.to_thread(self._survey, digests)
        found = Findings([], is_complete=not unread)
        if unread:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(BLOB_VERIFY_WAIT_S):
                    found = await self._read_in_turn(unread)
        return Findings(lacking + found.lacking, found.is_complete)

    def close(self) -> None:
        """Stop reading, so that the process can exit."""
        self._closed.set()

    def _survey(self, digests: Sequence[Digest]) -> tuple[list[Digest], dict[Digest, _FileVersion]]:
        """Return the blobs that are known to be lacking, and those that must be read. Blocks."""
        lacking, unread = [], {}
        version_of_pack = functools.cache(_version_of)
        for digest in digests:
            if digest in self._store.health.unreadable:
                self._whole.pop(digest, None)
            pack = self._store.packs.path_of(digest)
            version = version_of_pack(pack) if pack else _version_of(self._store.path(digest))
            if not (pack or version) or self._unreadable.get(digest) == version:
                lacking.append(digest)
            elif not version or self._whole.get(digest) != version:
                unread[digest] = version
        return lacking, unread

    async def _read_in_turn(self, unread: Mapping[Digest, _FileVersion]) -> Findings:
        while self._reading is not None and not self._reading.done():
            await asyncio.shield(self._reading)
        self._reading = asyncio.get_running_loop().run_in_executor(None, self._read, unread)
        self._reading.add_done_callback(self._postpone_expiry)
        return await asyncio.shield(self._reading)

    def _read(self, unread: Mapping[Digest, _FileVersion]) -> Findings:
        lacking: list[Digest] = []
        for digest, version in unread.items():
            if version and self._whole.get(digest) == version:  # The previous turn has read it.
                continue
            try:
                if self._store.verify(digest, cancelled=self._closed):
                    self._whole[digest] = version
                    continue
            except InterruptedError:
                return Findings(lacking, is_complete=False)
            except OSError as error:
                log.error("cannot verify blob %s: %s", digest, error)
                return Findings(lacking, is_complete=False)
            if digest in self._store.health.unreadable:
                self._unreadable[digest] = version
            lacking.append(digest)
        return Findings(lacking, is_complete=True)

    def _postpone_expiry(self, reading: asyncio.Future[Findings]) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry = reading.get_loop().call_later(BLOB_VERIFIED_S, self._forget)

    def _forget(self) -> None:
        self._whole, self._unreadable = {}, {}


def _version_of(path: Path) -> _FileVersion:
    """Return what changes with a file's content or permissions; nothing if it cannot be found."""
    try:
        status = path.stat()
    except OSError:
        return ()
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
