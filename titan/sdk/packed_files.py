"""Small files that lie in one blob, brought here many at a time: a request for each would take longer than
its bytes, and the master checks a whole block for every request."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from titan.atomic_files import replacing
from titan.ids import Digest
from titan.limits import BLOB_BLOCK_BYTES, FILES_AT_ONCE, PACK_SPAN_BYTES


class PackedFile(NamedTuple):
    """Where a file is in its pack, and where it goes."""

    pack: Digest
    offset: int
    size: int
    mode: int
    path: Path


class Span:
    """Neighbours in one pack: the bytes from `start` to `end` hold all of them."""

    def __init__(self, first: PackedFile) -> None:
        self.pack, self.start, self.end = first.pack, first.offset, first.offset + first.size
        self._files = [first]

    def take(self, file: PackedFile) -> bool:
        """Grow by a file that begins no earlier than the others, if it is near and there is room."""
        end = max(self.end, file.offset + file.size)
        is_near = file.pack == self.pack and file.offset - self.end < BLOB_BLOCK_BYTES
        if not is_near or end - self.start > PACK_SPAN_BYTES or len(self._files) >= FILES_AT_ONCE:
            return False
        self.end = end
        self._files.append(file)
        return True

    def write(self, data: bytes) -> None:
        """Make the files of the span's bytes; nobody sees half of one. Blocks. Raises `OSError`."""
        made = None
        for file in self._files:
            if (folder := file.path.parent) != made:
                folder.mkdir(parents=True, exist_ok=True)
                made = folder
            at = file.offset - self.start
            with replacing(file.path, durable=False, mode=0o600, concurrent=True) as out:
                out.write(data[at : at + file.size])
                os.fchmod(out.fileno(), file.mode & 0o777)


def spans_of(files: Iterable[PackedFile]) -> Iterator[Span]:
    """Few spans that hold all of the files."""
    span = None
    for file in sorted(files, key=lambda one: (one.pack, one.offset)):
        if span is None:
            span = Span(file)
        elif not span.take(file):
            yield span
            span = Span(file)
    if span is not None:
        yield span
