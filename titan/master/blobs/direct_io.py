"""Writes large blobs past the page cache (`O_DIRECT`), where the file system allows it.

Most replicas are never read, and filling and emptying the cache costs more CPU time than receiving them.
Like any other write, these are durable only after a sync.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import mmap
import os
from collections.abc import Iterator, Sequence
from typing import Final

from titan.limits import BLOB_BATCH_BYTES, BLOB_CACHED_BYTES_MAX

_ALIGNMENT: Final = 4096  # of offsets and sizes; a disk that needs more gets ordinary writes
_DIRECT: Final[int] = getattr(os, "O_DIRECT", 0)
_free_buffers: list[mmap.mmap] = []  # page-aligned; as many as threads have written at once


def write_at(fd: int, pieces: Sequence[bytes], *, offset: int) -> None:
    """Write all pieces, one after another. Blocks. Raises `OSError`."""
    if not _DIRECT or sum(map(len, pieces)) <= BLOB_CACHED_BYTES_MAX:
        write_all(fd, memoryview(b"".join(pieces)), offset)
        return
    try:
        buffer = _free_buffers.pop()
    except IndexError:
        buffer = _new_buffer()
    try:
        view, start = memoryview(buffer), offset % _ALIGNMENT
        for end in _fill(view, pieces, start=start):
            _write_span(fd, view, start=start, end=end, offset=offset - start)
            offset, start = offset + end - start, 0
    finally:
        _free_buffers.append(buffer)


def _new_buffer() -> mmap.mmap:
    """Of huge pages if possible: scattered small ones split a write into several disk requests."""
    buffer = mmap.mmap(-1, BLOB_BATCH_BYTES, flags=mmap.MAP_PRIVATE)
    with contextlib.suppress(OSError):
        buffer.madvise(mmap.MADV_HUGEPAGE)
    return buffer


def _fill(buffer: memoryview, pieces: Sequence[bytes], *, start: int) -> Iterator[int]:
    """Copy the pieces into the buffer, the first time from `start`. Yields where each filling ends."""
    at = start
    for piece in pieces:
        taken = 0
        while part := memoryview(piece)[taken : taken + len(buffer) - at]:
            buffer[at : at + len(part)] = part
            at, taken = at + len(part), taken + len(part)
            if at == len(buffer):
                yield at
                at = 0
    if at:
        yield at


def _write_span(fd: int, buffer: memoryview, *, start: int, end: int, offset: int) -> None:
    """`offset` is aligned, and is where the buffer's first byte belongs."""
    first = min(end, start + -start % _ALIGNMENT)
    last = max(first, end - end % _ALIGNMENT)
    write_all(fd, buffer[start:first], offset + start)
    done = first + _write_direct(fd, buffer[first:last], offset + first)
    write_all(fd, buffer[done:end], offset + done)


def _write_direct(fd: int, data: memoryview, offset: int) -> int:
    """Returns how many bytes were written; 0 if the file system refuses direct writes."""
    if not data:
        return 0
    flags = fcntl.fcntl(fd, fcntl.F_GETFL)
    try:
        fcntl.fcntl(fd, fcntl.F_SETFL, flags | _DIRECT)
        return os.pwrite(fd, data, offset)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return 0
    finally:
        fcntl.fcntl(fd, fcntl.F_SETFL, flags)


def write_all(fd: int, data: memoryview, offset: int) -> None:
    """Write all of `data` through the page cache. Blocks. Raises `OSError`."""
    while data:
        written = os.pwrite(fd, data, offset)
        data, offset = data[written:], offset + written
