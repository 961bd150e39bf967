"""Fast digests: BLAKE3 names for large blobs that stay on workers, at a third of the cost of SHA-256.

A fast digest has the form of any other, and begins with a marker that tells a reader how to verify it. No
master accepts one, because it is not the blob's SHA-256. Function processes import this module.

A blob of more than one segment is named by the hash of its segments' hashes, so threads can share the work.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Sequence
from typing import Final, Protocol

from titan.limits import FAST_DIGEST_THREADS_MAX

_MARKER: Final = "b3" * 8  # one SHA-256 in 2^64 begins like this
_HASH_BYTES: Final = 24
_READ_BYTES: Final = 256 * 1024  # fits into the cache of a core
SEGMENT_BYTES: Final = 8 << 20  # part of the format


class Hasher(Protocol):
    """The part of `hashlib`'s interface that both kinds have."""

    def update(self, data: bytes | memoryview, /) -> object:
        """Add bytes."""

    def hexdigest(self) -> str:
        """Return the digest of all so far."""


class _FastHasher:
    def __init__(self) -> None:
        from blake3 import blake3

        self._hash = blake3()
        self._left = SEGMENT_BYTES
        self._before: list[bytes] = []

    def update(self, data: bytes | memoryview, /) -> None:
        rest = memoryview(data)
        while rest:
            if not self._left:
                self._before.append(self._hash.digest())
                self._hash.reset()
                self._left = SEGMENT_BYTES
            part, rest = rest[: self._left], rest[self._left :]
            self._hash.update(part)
            self._left -= len(part)

    def hexdigest(self) -> str:
        return _combined([*self._before, self._hash.digest()])


def _combined(segments: Sequence[bytes]) -> str:
    from blake3 import blake3

    if len(segments) == 1:
        return _MARKER + segments[0][:_HASH_BYTES].hex()
    root = blake3(b"".join(segments), derive_key_context="titan fast digest of segments")
    return _MARKER + root.hexdigest(_HASH_BYTES)


def fast_digest_of(fd: int, *, size: int) -> str:
    """Hash a file that is not empty, in several threads. Blocks. Raises `OSError`."""
    from concurrent.futures import ThreadPoolExecutor

    from blake3 import blake3

    def segment(start: int) -> bytes:
        hasher = blake3()
        at, end = start, min(size, start + SEGMENT_BYTES)
        while piece := os.pread(fd, min(_READ_BYTES, end - at), at):
            hasher.update(piece)
            at += len(piece)
        return hasher.digest()

    with ThreadPoolExecutor(min(FAST_DIGEST_THREADS_MAX, os.cpu_count() or 1)) as threads:
        return _combined(list(threads.map(segment, range(0, size, SEGMENT_BYTES))))


def is_fast_digest(digest: str) -> bool:
    """Return whether the digest is not a SHA-256."""
    return digest.startswith(_MARKER)


def new_hasher(*, is_fast: bool) -> Hasher:
    """Raises `ImportError` for a fast one in a Python that lacks `blake3`."""
    return _FastHasher() if is_fast else hashlib.sha256()
