"""Tells that no run has an ID, for all submissions that ask at the same time.

Nearly every idempotency key is new. One query for each would take a turn of the index's thread, and the
submissions would then reach the log one by one, so a busy master could not share entries among them.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from titan.master.history.store import SegmentStore


class _Group(NamedTuple):
    asked: set[str]
    unused: asyncio.Task[set[str]]


class UnusedIds:
    """Makes one query at a time. Those who ask meanwhile share the next."""

    def __init__(self, store: SegmentStore) -> None:
        self._store = store
        self._turn = asyncio.Lock()
        self._next: dict[str, _Group] = {}  # by namespace

    async def includes(self, run: str, *, namespace: str) -> bool:
        """Return True if the run was neither in memory nor archived at some moment of this call.

        False proves nothing, because the index may be incomplete.
        """
        if (group := self._next.get(namespace)) is None:
            asked = set[str]()
            query = asyncio.create_task(self._find(asked, namespace), name="unused IDs")
            group = self._next[namespace] = _Group(asked, query)
        group.asked.add(run)
        return run in await asyncio.shield(group.unused)

    async def _find(self, asked: set[str], namespace: str) -> set[str]:
        async with self._turn:
            del self._next[namespace]
            live = self._store.replica.state.runs
            rest = {run for run in asked if run not in live}
            seen = await self._store.ask(
                lambda index: index.ids_among(rest), namespace=namespace, empty=rest
            )
        return set() if seen.gap else rest - seen.value
