"""The scrub: reads all of a master's blobs in the background, to find missing and bad copies.

A round goes through the digests in order, and saves its position so that a restart continues there. A
thread reads a little at a time, and the pauses in between bound the rate. The keeper heals what it finds.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

from titan.common.atomic_files import replace_file
from titan.ids import Digest, is_digest
from titan.limits import (
    BLOBS_PER_TURN,
    SCRUB_BYTES_PER_S,
    SCRUB_FILE_BYTES,
    SCRUB_REST_FACTOR,
    SCRUB_REST_S_MAX,
    SCRUB_REST_S_MIN,
    SCRUB_SAVE_PERIOD_S,
    SCRUB_STEP_BYTES,
)
from titan.master.blobs.store import BlobStore
from titan.master.process.slices import in_slices

log = logging.getLogger(__name__)

POSITION_FILE: Final = "scrub-position"  # in the store's folder


class Scrub:
    """`due` lists the blobs that belong here. `on_absent` gets each one that has no good copy."""

    def __init__(
        self,
        store: BlobStore,
        *,
        due: Callable[[], Awaitable[list[Digest]]],
        on_absent: Callable[[Digest], None],
    ) -> None:
        self.rounds_total = 0
        self._store = store
        self._due = due
        self._on_absent = on_absent
        self._position = ""  # the last digest that this round has finished
        self._saved, self._saved_s = "", float("-inf")
        self._absent: list[Digest] = []

    async def run(self) -> None:
        """Make rounds, and rest in proportion to their length, so that an idle master stays idle."""
        loop, rest_s = asyncio.get_running_loop(), SCRUB_REST_S_MIN
        while True:
            await asyncio.sleep(rest_s)
            began_s = loop.time()
            await self.finish_round()
            rest_s = SCRUB_REST_FACTOR * (loop.time() - began_s)
            rest_s = min(max(rest_s, SCRUB_REST_S_MIN), SCRUB_REST_S_MAX)

    async def finish_round(self) -> None:
        """Check the blobs after the saved position."""
        # One sort of all digests would hold the interpreter's lock for too long.
        groups: defaultdict[str, list[Digest]] = defaultdict(list)
        async for digests in in_slices(await self._due(), size=BLOBS_PER_TURN):
            for digest in digests:
                groups[digest[:2]].append(digest)
        work, is_over = self._round(groups), False
        while not is_over:
            spent_bytes = await asyncio.to_thread(self._step, work)
            while self._absent:
                self._on_absent(self._absent.pop())
            is_over = spent_bytes < SCRUB_STEP_BYTES
            await asyncio.sleep(spent_bytes / SCRUB_BYTES_PER_S)
        self.rounds_total += 1

    def _step(self, work: Iterator[int]) -> int:
        """Return the bytes spent, which are fewer than a step's only at the end. Blocks."""
        spent_bytes = 0
        for size in work:
            spent_bytes += size
            if spent_bytes >= SCRUB_STEP_BYTES:
                if time.monotonic() >= self._saved_s + SCRUB_SAVE_PERIOD_S:
                    self._save()
                break
        return spent_bytes

    def _round(self, groups: dict[str, list[Digest]]) -> Iterator[int]:
        start = self._position = self._saved = self._load()
        for prefix in sorted(groups):
            for digest in sorted(one for one in groups.pop(prefix) if one > start):
                try:
                    if not (yield from self._store.verifying(digest)):
                        self._absent.append(digest)
                except OSError as error:
                    log.warning("the scrub skips blob %s: %s", digest, error)
                self._position = digest
                yield SCRUB_FILE_BYTES
        self._position = ""
        self._save()

    def _load(self) -> str:
        with contextlib.suppress(OSError, ValueError):
            if is_digest(saved := (self._store.folder / POSITION_FILE).read_text()):
                return saved
        return ""

    def _save(self) -> None:
        if self._position != self._saved:
            self._saved, self._saved_s = self._position, time.monotonic()
            with contextlib.suppress(OSError):  # A restart then only repeats some work.
                path = self._store.folder / POSITION_FILE
                replace_file(path, self._position.encode(), durable=False)
