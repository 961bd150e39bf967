"""Split bundles as single archives, for workers that are too old to read them.

The leader makes an archive when such a worker first needs it. Only its lease keeps it.
"""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import tempfile
from collections.abc import AsyncIterator
from typing import IO, cast

from titan.errors import Unavailable
from titan.fsm.inputs.code import bundle_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Attempt, State
from titan.ids import Digest
from titan.limits import BUNDLE_ARCHIVES_MAX, CHUNK_BYTES, SCAN_TIMEOUT_S
from titan.master.access.blobs import ARCHIVE_OF
from titan.master.blobs.bundles import write_archive
from titan.master.blobs.keeper import BlobKeeper
from titan.spec.version_gates import Since


def unreadable_bundle(state: State, attempt: Attempt, *, reads: int) -> Digest:
    """The attempt's bundle if it is split and the worker `reads` an older version; else ""."""
    if reads >= Since.SPLIT_BUNDLES:
        return Digest("")
    run = state.runs[attempt.run]
    blob = state.blobs.get(bundle_of(run, decode_spec(run.jobs[attempt.job])))
    return blob.digest if blob is not None and blob.parts else Digest("")


class BundleArchives:
    """The archives that this master has made."""

    def __init__(self, blobs: BlobKeeper) -> None:
        self._blobs = blobs
        self._making = asyncio.Lock()
        self._made: dict[Digest, Digest] = {}  # by bundle, oldest first

    def _find(self, state: State, bundle: Digest) -> Digest | None:
        """The archive, if it stays long enough to be downloaded."""
        blob = state.blobs.get(self._made.get(bundle, Digest("")))
        soon_ms = state.now_ms + state.retention.lease_ms // 2
        return blob.digest if blob is not None and blob.lease_ms > soon_ms else None

    async def make(self, state: State, bundle: Digest) -> Digest:
        """Store the archive, unless it is there. Raises `TitanError`."""
        async with self._making:
            if found := self._find(state, bundle):
                return found
            try:
                async with asyncio.timeout(SCAN_TIMEOUT_S):
                    digest = await self._store(bundle)
            except (OSError, ValueError) as error:
                why = str(error) or "timed out"
                raise Unavailable(
                    f"cannot convert the project for an older worker: {why}",
                    hint="upgrade the worker",
                ) from None
            self._made[bundle] = digest
            if len(self._made) > BUNDLE_ARCHIVES_MAX:
                del self._made[next(iter(self._made))]
            return digest

    async def _store(self, bundle: Digest) -> Digest:
        with tempfile.TemporaryFile(prefix="titan-bundle-") as file:
            with gzip.GzipFile("", "wb", 6, file, mtime=0) as out:
                await write_archive(self._blobs, bundle, out=cast("IO[bytes]", out))
            size = file.tell()
            file.seek(0)
            sha = await asyncio.to_thread(hashlib.file_digest, file, "sha256")
            file.seek(0)
            digest = Digest(sha.hexdigest())
            await self._blobs.keep_stream(digest, size, _pieces(file), uploader=ARCHIVE_OF + bundle)
        return digest


async def _pieces(file: IO[bytes]) -> AsyncIterator[bytes]:
    while piece := await asyncio.to_thread(file.read, CHUNK_BYTES):
        yield piece
