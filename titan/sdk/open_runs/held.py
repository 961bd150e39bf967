"""Tells the cluster when the program can no longer read the transient result of a future.

Until then the result stays on its worker, because the program may read it or pass it to another call.
"""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from collections import deque
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any

from titan.api.transient import ReleaseResults
from titan.errors import TitanError
from titan.ids import JobId, RunId
from titan.limits import TRANSIENT_RELEASE_PERIOD_S, TRANSIENT_RELEASED_AT_ONCE

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster
    from titan.sdk.open_runs.edges import CallFuture


class HeldResults:
    """Lives in the sender's event loop, except for `keep`. What it fails to release is stored when its
    run ends."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._futures: dict[weakref.ref[Any], tuple[RunId, JobId]] = {}
        self._dropped: deque[weakref.ref[Any]] = deque()  # The garbage collector takes no lock.
        self._kept: set[str] = set()
        self._releasing: asyncio.Task[None] | None = None

    def keep(self, job: str) -> None:
        """Never release this result: the call's ID is known, or another run takes it."""
        self._kept.add(job)

    def watch(self, future: CallFuture[Any]) -> None:
        """The call was sent with `has_future`. The sender holds its future until it has ended."""
        self._futures[_Ref(future, self._dropped.append)] = RunId(future._run), JobId(future.job_id)
        if self._releasing is None:
            self._releasing = self._cluster.beside(self._run(), name="release transient results")

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(TRANSIENT_RELEASE_PERIOD_S)
            await self._release([self._dropped.popleft() for _ in range(len(self._dropped))])

    async def release_all(self) -> None:
        """The program or its task ends."""
        await self._release(list(self._futures))

    async def _release(self, futures: list[weakref.ref[Any]]) -> None:
        by_run: dict[RunId, list[JobId]] = {}
        for run, job in filter(None, map(self._futures.get, futures)):
            if job not in self._kept:
                by_run.setdefault(run, []).append(job)
        with contextlib.suppress(TitanError):
            for run, jobs in by_run.items():
                for at in range(0, len(jobs), TRANSIENT_RELEASED_AT_ONCE):
                    part = tuple(jobs[at : at + TRANSIENT_RELEASED_AT_ONCE])
                    await self._cluster.write(ReleaseResults(run=run, jobs=part))
        for one in futures:  # Only now, so that `release_all` overtakes no release.
            self._futures.pop(one, None)


class _Ref(weakref.ref[Future[Any]]):
    """Compared by identity, since futures have a hash and an equality of their own."""

    __hash__ = object.__hash__
    __eq__ = object.__eq__
