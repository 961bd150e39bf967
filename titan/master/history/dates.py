"""The leader service that gives the ledgers of dependencies by date their archived runs."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby, islice
from operator import attrgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from titan import limits
from titan.api.history import TakeDates
from titan.errors import TitanError, Unavailable
from titan.fsm.archive.rows import bare, outline_of
from titan.fsm.state import lookups
from titan.fsm.state.model import Run
from titan.fsm.state.triggers import Ledger
from titan.master.history import index
from titan.master.history.index import Where
from titan.master.history.selection import Selection
from titan.master.history.writing import SegmentWriter
from titan.master.leader.services import LeaderService
from titan.spec.namespaces import namespace_of, plain

_BATCH_RUNS: Final = 100  # unless one date has more


@dataclass
class LedgerFeeder(LeaderService):
    """Proposes `TakeDates`."""

    writer: SegmentWriter

    def is_dormant(self) -> bool:
        return not self.term.state.ledgers

    async def tick(self) -> None:
        """One namespace's lost segment must not hold up the others."""
        failure = None
        for pipeline, ledger in list(self.term.state.ledgers.items()):
            try:
                if ledger.unread:
                    await self._feed(pipeline, ledger)
            except TitanError as error:
                failure = error
        if failure is not None:
            raise failure

    async def _feed(self, pipeline: str, ledger: Ledger) -> None:
        unread, namespace, name = ledger.unread, namespace_of(pipeline), plain(pipeline)
        where = index.inside(namespace) & Where(
            "date != '' AND pipeline = ? AND root = id AND (? OR origin NOT IN ('schedule', 'backfill'))",
            (name, ledger.is_partial),
        )
        await self.writer.store.catch_up(namespace)
        live = lookups.runs_named(self.term.state, namespace, name)
        selection = Selection(self.writer.store, namespace, live=live)
        found = await selection.add(
            lambda one: one.newest(where, limit=limits.HISTORY_RELATED_RUNS_MAX)
        )
        if selection.gap:
            raise Unavailable(f"dependencies on the dates of {name} wait: {selection.gap}")
        await selection.load_cancelled()
        dates = {one.head.outline.date for one in found}
        runs = [
            _without_jobs(run)
            for run in selection.state().runs.values()
            if (run.namespace, run.pipeline) == (namespace, name) and not run.parent_run
            if run.ended_ms and (ledger.is_partial or run.date in dates)
        ]
        runs = sorted((run for run in runs if run.date), key=attrgetter("date"), reverse=True)
        for batch in _batches(runs) if found else ():
            await self.writer.commit(TakeDates(pipeline=pipeline, unread=unread, runs=batch))
        last = TakeDates(pipeline=pipeline, unread=unread, runs=_packed([]), is_last=True)
        await self.writer.commit(last)


def _without_jobs(run: Run) -> Run:
    """Except one that shows that it has done something."""
    begun = islice((job for job in run.jobs.values() if job.attempts), 1)
    return replace(outline_of(run), notes=(), jobs={job.id: bare(job) for job in begun})


def _batches(runs: list[Run]) -> Iterator[bytes]:
    batch: list[Run] = []
    for _, alike in groupby(runs, key=attrgetter("date")):
        batch += alike
        if len(batch) >= _BATCH_RUNS:
            yield from _fitting(batch)
            batch = []
    if batch:
        yield from _fitting(batch)


def _fitting(runs: list[Run]) -> Iterator[bytes]:
    data, half = _packed(runs), len(runs) // 2
    if len(data) <= limits.ENTRY_BYTES_MAX // 2 or not half:
        yield data
    else:
        yield from (*_fitting(runs[:half]), *_fitting(runs[half:]))


def _packed(runs: list[Run]) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(runs))
