"""Downloading the large or private undeclared files that a worker keeps for an hour."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncGenerator, AsyncIterator, Container
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from titan.api.jobs import JobView
from titan.common.atomic_files import replacing
from titan.errors import Conflict, LimitExceeded
from titan.limits import METADATA_BYTES_MAX
from titan.sdk.replaced_files import announce, mode_for
from titan.spec.file_names import to_name
from titan.spec.manifest import is_inside
from titan.wire.attempt_details import CALL_FILES_ON_WORKER, ON_WORKER
from titan.wire.messages import FetchLeftFiles
from titan.wire.messages.left_files import LeftFile

if TYPE_CHECKING:
    from titan.sdk.session import Session


def has_files_on_worker(job: JobView) -> bool:
    """Whether the worker of its last attempt kept any."""
    finding = job.history[-1].finding if job.history else ()
    return finding[1:] == (ON_WORKER,) or finding[:1] == (CALL_FILES_ON_WORKER,)


class LeftFiles:
    """See the module."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def left_listing(self, job: JobView) -> list[LeftFile]:
        """Raises `NotFound` if the files have expired."""
        asked = FetchLeftFiles(run=job.run, job=job.id, attempt=job.history[-1].attempt)
        listing = bytearray()
        async with contextlib.aclosing(self._left_pieces(asked)) as pieces:
            async for piece in pieces:
                listing += piece
                if len(listing) > METADATA_BYTES_MAX:
                    raise LimitExceeded("the worker's list of files is too large")
        files = msgspec.msgpack.decode(listing, type=list[LeftFile])
        if not all(is_inside(to_name(one.path)) for one in files):
            raise Conflict("the worker lists a file outside the job's folder")
        return files

    async def download_left_files(
        self, job: JobView, to: Path, *, only: Container[str] | None = None
    ) -> list[Path]:
        """Returns the paths written. Raises `NotFound` if the files have expired."""
        files, attempt = await self.left_listing(job), job.history[-1].attempt
        asked = FetchLeftFiles(run=job.run, job=job.id, attempt=attempt, is_content=True)
        wanted = (one.path for one in files if only is None or one.path in only)
        await announce(dict.fromkeys(to / to_name(path) for path in wanted))
        written = []
        async with contextlib.aclosing(self._left_pieces(asked)) as pieces:
            for one in files:
                if only is None or one.path in only:
                    written.append(await _save(pieces, one, to / to_name(one.path)))
                else:
                    await _skip(pieces, one)
        return written

    async def _left_pieces(self, asked: FetchLeftFiles) -> AsyncGenerator[bytes, None]:
        offset = 0
        stream = self._session.transport.stream(
            lambda: msgspec.structs.replace(asked, offset=offset)
        )
        async with contextlib.aclosing(stream):
            async for piece in stream:
                if isinstance(piece, bytes):
                    offset += len(piece)
                    yield piece


async def _skip(pieces: AsyncIterator[bytes], file: LeftFile) -> None:
    left = file.size
    while left > 0 and (piece := await anext(pieces, b"")):
        left -= len(piece)


async def _save(pieces: AsyncIterator[bytes], file: LeftFile, path: Path) -> Path:
    """Write the next pieces, none of which spans two files. A failure leaves an existing file as it was."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with replacing(path, durable=False, concurrent=True) as out:
        while left := file.size - out.tell():
            piece = await anext(pieces, b"")
            if not 0 < len(piece) <= left:
                raise Conflict(f"{file.path} changed on the worker after the job ended")
            await asyncio.to_thread(out.write, piece)
        out.flush()  # a later write would change the time
        os.fchmod(out.fileno(), mode_for(path, file.mode))
        if file.mtime_ns:
            os.utime(out.fileno(), ns=(file.mtime_ns, file.mtime_ns))
    return path
