"""Undeclared files of a job that are too large or too private to upload. The worker keeps them for an hour.

They are moved out of the job's folder, which takes no time. The folder is the only record, so they survive
a restart.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import hashlib
import os
import stat
import time
from collections.abc import Generator, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Final, NamedTuple

import msgspec

from titan.errors import AccessDenied, NotFound
from titan.exec.files.call_folder import workspace_of
from titan.exec.host.job_paths import copy_file, pinned
from titan.exec.host.trees import copy_paths, remove_tree
from titan.exec.lru import Lru
from titan.files.fileset import Found
from titan.limits import (
    CHUNK_BYTES,
    LEFT_BEHIND_BYTES_MAX,
    LEFT_ON_WORKER_BYTES_MAX,
    LEFT_ON_WORKER_JOBS_MAX,
    LEFT_ON_WORKER_S,
)
from titan.spec.file_names import to_name
from titan.wire.channel import Stream
from titan.wire.in_threads import undisturbed
from titan.wire.messages import FetchLeftFiles, Message, Ok
from titan.wire.messages.left_files import LeftFile

_LISTING: Final = "listing"
_FILES: Final = "files"
_PRIVATE: Final = "private"  # exists if some of the files contain sealed values
_SWEEP_S: Final = 60.0

_decode: Final = msgspec.msgpack.Decoder(list[LeftFile]).decode


class _Kept(NamedTuple):
    since_s: float  # by the wall clock
    folder: Path


class LeftFiles:
    """Owns `root`, which no job can read."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._kept: Lru[_Kept] = Lru(
            bytes_max=LEFT_ON_WORKER_BYTES_MAX, count_max=LEFT_ON_WORKER_JOBS_MAX
        )
        root.mkdir(mode=0o700, exist_ok=True)
        sizes: dict[_Kept, int] = {}
        for folder in root.iterdir():
            try:
                size = sum(one.size for one in _decode((folder / _LISTING).read_bytes()))
                sizes[_Kept((folder / _LISTING).stat().st_mtime, folder)] = size
            except (OSError, msgspec.DecodeError):
                remove_tree(folder)
        for kept in sorted(sizes):
            self._kept.add(kept, size_bytes=sizes[kept])

    def _folder(self, run: str, attempt: int) -> Path:
        return self._root / hashlib.sha256(f"{run}/{attempt}".encode()).hexdigest()[:32]

    async def keep(
        self,
        run: str,
        attempt: int,
        *,
        cwd: Path | None,
        found: Sequence[Found],
        is_private: bool = False,
    ) -> bool:
        """Take the files out of `cwd`, or without it link them, because their folder is still in use.

        Returns False if they are too large. Raises `OSError`.
        """
        size = sum(one.size for one in found)
        if size > LEFT_ON_WORKER_BYTES_MAX:
            return False
        folder = self._folder(run, attempt)
        await undisturbed(partial(_move, cwd, folder, found, is_private=is_private))
        self._kept.add(_Kept(time.time(), folder), size_bytes=size)
        await self.sweep()
        return True

    async def run(self) -> None:
        """Delete files as they expire."""
        while True:
            await self.sweep()
            await asyncio.sleep(_SWEEP_S)

    async def sweep(self) -> None:
        """Delete what has expired or exceeds the limits."""
        for oldest in self._kept.evict(also_while=self._has_expired):
            await undisturbed(remove_tree, oldest.folder)

    def _has_expired(self) -> bool:
        return any(one.since_s + LEFT_ON_WORKER_S < time.time() for one in self._kept)

    async def evict(self) -> bool:
        """Delete the files of the oldest job. Returns whether there was one."""
        if (oldest := self._kept.pop_idle()) is not None:
            await undisturbed(remove_tree, oldest.folder)
        return oldest is not None

    async def serve(self, message: FetchLeftFiles, channel: Stream) -> Message:
        """Stream the listing or the contents. Raises `AccessDenied`, `NotFound`."""
        folder = self._folder(message.run, message.attempt)
        if not message.is_owner and (folder / _PRIVATE).exists():
            raise AccessDenied(
                f"only the author of job '{message.job}' and operators can download its files "
                "from the worker, because some contain sealed values"
            )
        try:
            with contextlib.closing(_pieces(folder, message)) as pieces:
                while piece := await undisturbed(next, pieces, b""):
                    await channel.send(piece)
        except FileNotFoundError:
            raise NotFound(
                f"the worker no longer has the large or private files of job '{message.job}'",
                hint="it keeps them for an hour, unless its disk fills up; use --out",
            ) from None
        return Ok()


def _move(cwd: Path | None, folder: Path, found: Sequence[Found], *, is_private: bool) -> None:
    """Only top-level entries are moved: a rename follows no link that the job could have put there."""
    try:
        (folder / _FILES).mkdir(parents=True)
        if is_private:
            (folder / _PRIVATE).touch()
        if cwd is None:
            for one in found:
                (link := folder / _FILES / to_name(one.path)).parent.mkdir(
                    parents=True, exist_ok=True
                )
                _link(one, link)
        else:
            for name in {to_name(one.path).partition("/")[0] for one in found}:
                _rename(cwd / name, folder / _FILES / name)
        listing = [LeftFile(one.path, one.size, one.mode, one.mtime_ns) for one in found]
        (folder / _LISTING).write_bytes(msgspec.msgpack.encode(listing))
    except OSError:
        remove_tree(folder)
        raise


def _link(file: Found, target: Path) -> None:
    """A later call can write through a link, so a small file is copied."""
    top = workspace_of(file)
    if file.size <= LEFT_BEHIND_BYTES_MAX:
        copy_file(file.source, target, top=top, bytes_max=file.size)
        return
    try:
        with pinned(file.source.parent, top=top) as folder:
            os.link(file.source.name, target, src_dir_fd=folder, follow_symlinks=False)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        copy_file(file.source, target, top=top, bytes_max=file.size)


def _rename(source: Path, target: Path) -> None:
    """Job folders can be on another file system than the data directory."""
    try:
        source.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV or source.lstat().st_uid != os.geteuid():
            raise  # another user's process could lead the copy to files that it may not read
        copy_paths(source.parent, target.parent, [source.name])


def _pieces(folder: Path, message: FetchLeftFiles) -> Generator[bytes, None, None]:
    listing, skipped = (folder / _LISTING).read_bytes(), max(0, message.offset)
    if not message.is_content:
        for at in range(skipped, len(listing), CHUNK_BYTES):
            yield listing[at : at + CHUNK_BYTES]
        return
    for one in _decode(listing):
        if skipped < one.size:
            with _opened(folder / _FILES / to_name(one.path)) as file:
                file.seek(skipped)
                for at in range(skipped, one.size, CHUNK_BYTES):
                    size = min(CHUNK_BYTES, one.size - at)
                    if len(piece := file.read(size)) < size:
                        raise FileNotFoundError(one.path)  # it was truncated
                    yield piece
        skipped = max(0, skipped - one.size)


@contextlib.contextmanager
def _opened(path: Path) -> Iterator[IO[bytes]]:
    """A regular file that is reached through no link: a process of the job may have outlived it."""
    with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        seen = os.fstat(file.fileno())
        is_direct = path.resolve() == path and os.path.samestat(seen, path.lstat())
        if not (is_direct and stat.S_ISREG(seen.st_mode)):
            raise FileNotFoundError(path)
        yield file
