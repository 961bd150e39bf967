"""The transient results that this worker holds: files of its cache, pinned until the leader frees them.

Pins are appended to a file, so that the next worker process can pin what is still in the cache. Nothing is
synced: the cache verifies a file after a restart, and what is damaged or missing is recomputed.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from titan.exec.blobs.cache import FileCache
from titan.ids import AttemptId, Digest, is_digest
from titan.limits import TRANSIENT_FREED_AT_ONCE
from titan.wire.messages.transient import KeepResults

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Result:
    scope: str  # stands for its run
    sizes: dict[Digest, int] = field(default_factory=dict)
    pins: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)


class Holdings:
    """See the module. At most `bytes_max` are pinned."""

    def __init__(self, file: Path, *, cache: FileCache, bytes_max: int) -> None:
        self._file = file
        self._cache = cache
        self._bytes_max = bytes_max
        self._results: dict[AttemptId, _Result] = {}
        self._served: Counter[tuple[str, Digest]] = Counter()
        self._size_bytes = 0
        lines = file.read_text("ascii", errors="replace").splitlines() if file.exists() else []
        self._lines = len(lines)
        for line in lines:
            attempt, scope, digest = (*line.split(" ", 2), "", "")[:3]
            if attempt.isdecimal() and is_digest(digest):
                self._pin(AttemptId(int(attempt)), scope, Digest(digest))

    @property
    def attempts(self) -> tuple[AttemptId, ...]:
        """The attempts whose results are here."""
        return tuple(self._results)

    def serves(self, digest: Digest, *, run: str) -> bool:
        """Return whether the blob belongs to a result of that run."""
        return (_scope(run), digest) in self._served

    async def add(self, attempt: AttemptId, digest: Digest, path: Path, *, run: str) -> bool:
        """Take over a file of the attempt's result. Returns False if there is no room for it."""
        if self._size_bytes + path.stat().st_size > self._bytes_max:
            return False
        await self._cache.adopt(digest, path)
        scope = _scope(run)
        if not await self._cache.has(digest) or not self._pin(attempt, scope, digest):
            return False
        self._write([(attempt, scope, digest)], mode="ab")
        return True

    def digests(self, attempt: AttemptId) -> list[Digest]:
        """Return the blobs that are pinned for an attempt."""
        return list(self._results[attempt].sizes) if attempt in self._results else []

    async def keep(self, message: KeepResults) -> None:
        """Delete the results that the leader does not list."""
        kept = set(message.attempts)
        freed = [one for one in self._results if one < message.below and one not in kept]
        for count, attempt in enumerate(freed, start=1):
            for digest in self.unpin(attempt):
                self._cache.discard(digest)
            if count % TRANSIENT_FREED_AT_ONCE == 0:
                await asyncio.sleep(0)
        if freed and self._lines > 2 * self._served.total():
            self._lines = 0
            held = self._results.items()
            self._write([(n, one.scope, each) for n, one in held for each in one.sizes], mode="wb")

    def unpin(self, attempt: AttemptId) -> list[Digest]:
        """Leave an attempt's files to the cache, and return them."""
        result = self._results.pop(attempt, None)
        if result is None:
            return []
        result.pins.close()
        for digest, size in result.sizes.items():
            self._size_bytes -= size
            self._served[result.scope, digest] -= 1
            if not self._served[result.scope, digest]:
                del self._served[result.scope, digest]
        return list(result.sizes)

    def _pin(self, attempt: AttemptId, scope: str, digest: Digest) -> bool:
        result = self._results.get(attempt) or _Result(scope)
        if digest in result.sizes:
            return True
        size = self._cache.pin(digest, until=result.pins)
        if not size:
            return False
        self._results[attempt] = result
        result.sizes[digest] = size
        self._size_bytes += size
        self._served[result.scope, digest] += 1
        return True

    def _write(self, pins: Iterable[tuple[AttemptId, str, Digest]], *, mode: str) -> None:
        lines = [f"{attempt} {scope} {digest}\n" for attempt, scope, digest in pins]
        self._lines += len(lines)
        try:
            with self._file.open(mode, buffering=0) as file:
                file.write("".join(lines).encode())
        except OSError as error:
            log.warning("transient results will not survive a restart: %s", error)


def _scope(run: str) -> str:
    """A run's id is the user's text, and may contain anything."""
    return hashlib.sha256(run.encode()).hexdigest()[:32]
