"""The project that a queued call takes along: as it was at `submit`, however late the call is sent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary, WeakSet

from titan.common.singletons import for_thread
from titan.errors import TitanError
from titan.ids import Digest
from titan.project.bundle import Bundle
from titan.sdk.graph.live_project import live_project
from titan.sdk.graph.project_layout import ProjectLayout
from titan.sdk.open_runs.files import Sent
from titan.sdk.open_runs.sender import Uploaded
from titan.sdk.task.folder import changed_project
from titan.sdk.user_code.projects import bundle_here

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient


class CallProjects:
    """A small project waits in memory. A large one is uploaded at once, because its files are read only
    when the cluster turns out to lack them, and by then they could have changed."""

    def __init__(self, connect: Callable[[], AsyncClient]) -> None:
        self._connect = connect
        self._uploaded: WeakKeyDictionary[Bundle, Uploaded] = WeakKeyDictionary()
        self._postponed: WeakSet[Bundle] = WeakSet()

    def now(self, layout: ProjectLayout | None) -> tuple[Bundle | Uploaded, Sent]:
        """Raises as `bundle_project`, and what the cluster refuses an upload with."""
        if layout is None:
            return Uploaded(), Sent()
        if here := bundle_here(layout.root):
            own = changed_project()
            return own or Uploaded(Digest(here)), Sent(own.digest if own else here)
        bundle = live_project(layout, split=True).now()
        return self._ready(bundle, layout), Sent(bundle.digest, bundle.times, bundle.statuses)

    def _ready(self, bundle: Bundle, layout: ProjectLayout) -> Bundle | Uploaded:
        if bundle.parts is None or bundle in self._postponed:
            return bundle
        if bundle not in self._uploaded:
            # Not in the sender's loop, where a callback may wait for a lock that the caller holds.
            thread = ThreadPoolExecutor(1, "titan-upload")
            try:
                upload = thread.submit(for_thread(asyncio.run), self._upload(layout))
                self._uploaded[bundle] = upload.result()
            except TitanError as error:
                if not error.retryable:
                    raise
                self._postponed.add(bundle)  # each further call must not wait out the outage
                return bundle
            finally:
                thread.shutdown(wait=False)
        return self._uploaded[bundle]

    async def _upload(self, layout: ProjectLayout) -> Uploaded:
        async with self._connect() as client:
            return Uploaded(*await client._bundle_of(layout))
