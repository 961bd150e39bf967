"""Evicts the worker's caches when its disk runs low, whatever their own size limits allow.

Only what can be fetched or built again is deleted, and never what a job is using.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import shutil
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

from titan.limits import DISK_FREE_TARGET_BYTES

log = logging.getLogger(__name__)

_PERIOD_S: Final = 1.0
_ABANDONED_S: Final = 600.0  # a download that has not grown for this long has no waiter

Evict = Callable[[], Awaitable[bool]]  # deletes one entry; returns whether there was one


class CacheEvictor:
    """See the module. Each list is in order of eviction.

    `cheap` caches, of `cached_bytes` in total, shrink until the target is free and they take no more
    than is free. `costly` ones shrink only below half of the target.
    """

    def __init__(
        self,
        data_dir: Path,
        *,
        cheap: Sequence[Evict],
        costly: Sequence[Evict],
        cached_bytes: Callable[[], int],
    ) -> None:
        self._data_dir = data_dir
        self._cheap = cheap
        self._costly = costly
        self._cached_bytes = cached_bytes

    async def run(self, *, wake: asyncio.Event) -> None:
        """Check every second and whenever `wake` is set, until cancelled."""
        while True:
            wake.clear()
            try:
                await self._evict()
            except OSError as error:
                log.warning("cannot free disk space: %s", error)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_PERIOD_S):
                    await wake.wait()

    async def _evict(self) -> None:
        if not self._is_low(is_cheap=True):
            return
        for part in (*self._data_dir.glob("files/*.part"), *self._data_dir.glob("bundles/*.part")):
            if part.stat().st_mtime < time.time() - _ABANDONED_S:
                part.unlink()
        count = 0
        for evict in (*self._cheap, *self._costly):
            while self._is_low(is_cheap=evict in self._cheap) and await evict():
                count += 1
        if count:
            log.info("disk space is low: evicted %d cache entries", count)

    def _is_low(self, *, is_cheap: bool) -> bool:
        disk = shutil.disk_usage(self._data_dir)
        target = min(DISK_FREE_TARGET_BYTES, disk.total // 2)
        return disk.free < (max(target, self._cached_bytes()) if is_cheap else target // 2)
