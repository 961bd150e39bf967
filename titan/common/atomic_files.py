"""Atomic file replacement: a reader sees the old content or the new one, never a part.

With `durable`, the content and the name also survive a power failure. Everything here blocks and raises
`OSError`. The Raft log has its own `write_durably`, on a disk that the simulation can replace.
"""

from __future__ import annotations

import contextlib
import errno
import io
import os
from collections.abc import Iterator
from pathlib import Path

from titan.common.system_calls import sync_fully


def replace_file(
    path: Path, data: bytes, *, durable: bool, mode: int = 0o666, concurrent: bool = False
) -> None:
    """Create or replace a file. `replacing` describes the options."""
    with replacing(path, durable=durable, mode=mode, concurrent=concurrent) as file:
        file.write(data)


@contextlib.contextmanager
def replacing(
    path: Path, *, durable: bool, mode: int = 0o666, concurrent: bool = False
) -> Iterator[io.BufferedRandom]:
    """Yield an empty file that becomes `path` when the context ends. An error leaves `path` as it was.

    The umask applies to `mode`. The file is named `<path>.part`, so that the next writer removes what a
    killed one left. `concurrent` gives it a short random name instead: for several writers at once, and
    for folders whose names are the user's.
    """
    name = f".titan-{os.urandom(8).hex()}.part" if concurrent else f"{path.name}.part"
    part = path.parent / name
    if not concurrent:
        part.unlink(missing_ok=True)  # it may have another mode, or be a link
    try:
        with open(part, "x+b", opener=lambda at, flags: os.open(at, flags, mode)) as file:
            yield file
            if durable:
                sync_file(file)
        part.replace(path)
    except BaseException as error:
        with contextlib.suppress(OSError):
            part.unlink()
        if isinstance(error, OSError) and error.errno == errno.ENOSPC and not error.filename:
            error.filename = str(path)  # a failed write does not say which disk is full
        raise
    if durable:
        sync_folder(path.parent)


def move_durably(part: Path, path: Path) -> None:
    """Replace `path` by a complete file that other code has written."""
    with part.open("rb") as file:
        sync_file(file)
    part.replace(path)
    sync_folder(path.parent)


def make_folder_durably(folder: Path, *, mode: int = 0o777) -> None:
    """Create a folder and its missing parents. A durable file is lost with a folder that is not."""
    if not folder.is_dir():
        make_folder_durably(folder.parent)
        folder.mkdir(mode, exist_ok=True)
        sync_folder(folder.parent)


def sync_file(file: io.IOBase) -> None:
    """Make the file's content survive a power failure."""
    file.flush()
    sync_fully(file.fileno())


def sync_folder(folder: Path) -> None:
    """Make the folder's entries survive a power failure, where that is possible."""
    with contextlib.ExitStack() as until:
        try:
            until.callback(os.close, fd := os.open(folder, os.O_RDONLY | os.O_DIRECTORY))
            sync_fully(fd)
        except OSError as error:
            # Users may choose a folder that they cannot list, or a mount that syncs only files.
            if error.errno not in (errno.EACCES, errno.EINVAL, errno.ENOTSUP):
                raise
