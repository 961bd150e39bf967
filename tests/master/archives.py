"""A replica with a real archive and no network, and everything that readers see of its runs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec

from tests.fsm.driver import MachineDriver
from titan.api.base import Command, Query
from titan.api.code import GetCode
from titan.api.files import GetOutputs, PublishBlob
from titan.api.jobs import GetJob, GetJobSpec, GetOutput, GetResults, ListJobs
from titan.api.mutations import GetGraph, ListDead, ListRevisions
from titan.api.notes import ListNotes
from titan.api.runs import GetRun, ListRuns, RunView
from titan.api.services import ListServiceRevisions
from titan.api.steps import ListSteps
from titan.errors import NotFound, TitanError
from titan.fsm.files.log_packs import packs_with
from titan.fsm.state.model import State
from titan.ids import DEFAULT_NAMESPACE, Digest, RunId
from titan.master.history.archiver import Archiver, ArchiveRetention
from titan.master.history.audit import AuditArchiver
from titan.master.history.dates import LedgerFeeder
from titan.master.history.reading import Reading
from titan.master.history.retention import RetentionEnforcer
from titan.master.history.store import SegmentStore
from titan.master.history.writing import SegmentWriter
from titan.master.state.proposer import Settled
from titan.master.state.replica import Listener


class Archive(MachineDriver):
    """Also stands for the replica, the blobs and the leadership."""

    def __init__(self, folder: Path) -> None:
        self._listeners: list[Listener] = []
        super().__init__()
        self.folder = folder / "history"
        self.files: dict[Digest, bytes] = {}
        self.is_current = True
        self.store = self._store()
        self.writer = SegmentWriter(self.store, _Term(self), lambda: self.now_ms)

    def listen(self, listener: Listener) -> None:
        self._listeners.append(listener)

    def propose(self, *proposals: Any, epoch: int | None = None) -> Any:
        outcomes = super().propose(*proposals, epoch=epoch)
        for listener in self._listeners:
            listener(self.state.index, self.events)
        return outcomes

    def _store(self) -> SegmentStore:
        return SegmentStore(self.folder, self, self, is_current=lambda: self.is_current)

    async def keep(self, digest: Digest, data: bytes, *, is_exempt: bool) -> None:
        self.files[digest] = data
        self.do(PublishBlob(digest=digest, size=len(data), holders=("m1",)))

    async def stream(self, digest: Digest, offset: int, length: int) -> AsyncIterator[bytes]:
        if digest not in self.files:
            raise NotFound("no master has it")
        yield self.files[digest][offset : offset + length if length else None]

    async def absent(self, digests: Iterable[Digest]) -> list[Digest]:
        return [one for one in digests if one not in self.files]

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[Archive]:
        """One life of its master."""
        store = self.store = self._store()
        self.writer = SegmentWriter(store, _Term(self), lambda: self.now_ms)
        task = asyncio.create_task(store.run())
        try:
            yield self
        finally:
            assert not task.done(), task.exception()
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await store.close()

    def reading(self, namespace: str = DEFAULT_NAMESPACE) -> Reading:
        return Reading(self.store, namespace)

    async def ask(self, query: Query, namespace: str = DEFAULT_NAMESPACE) -> Any:
        """A complete answer."""
        reading = self.reading(namespace)
        found = await reading.answer(query)
        assert not reading.gap
        return found

    async def listed(self, namespace: str = DEFAULT_NAMESPACE, **filters: Any) -> list[RunView]:
        """All pages."""
        found: list[RunView] = []
        while page := await self.ask(
            ListRuns(limit=3, before=found[-1].id if found else "", **filters), namespace
        ):
            found += page
        return found

    async def ids(self, namespace: str = DEFAULT_NAMESPACE) -> list[RunId]:
        """Oldest first."""
        return [one.id for one in reversed(await self.listed(namespace))]

    def archiver(self) -> Archiver:
        """One that remembers its earlier looks."""
        return Archiver(_Term(self), self.writer, lambda: self.now_ms)

    async def lead(self) -> None:
        """What the leader does now."""
        for service in (Archiver, ArchiveRetention, AuditArchiver):
            await service(_Term(self), self.writer, lambda: self.now_ms).tick()
        await LedgerFeeder(_Term(self), self.writer).tick()

    async def enforce(self) -> None:
        """What `RetentionEnforcer` does now, and with the runs that this has archived."""
        for _ in range(2):
            await RetentionEnforcer(_Term(self), self.writer, lambda: self.now_ms).tick()

    async def seen(self, run: RunId, namespace: str) -> list[Any]:
        """Every view of one run."""
        reading = self.reading(namespace)
        await reading.include(run)
        jobs = tuple(reading.state.runs[run].jobs)
        queries = [
            *(kind(run=run) for kind in (ListJobs, GetGraph, ListRevisions, ListNotes, GetOutputs)),
            *(GetRun(run=run, full=True), GetResults(run=run, jobs=jobs), ListDead(run=run)),
            *(GetCode(run=run, with_jobs=True), ListServiceRevisions(run=run)),
            *(
                kind(run=run, job=job)
                for job in jobs
                for kind in (GetJob, GetJobSpec, GetOutput, ListSteps)
            ),
        ]
        return [*(_answer(reading, query) for query in queries), *_logs(reading.whole, run)]


class _Term:
    def __init__(self, archive: Archive) -> None:
        self._archive = archive

    @property
    def state(self) -> State:
        return self._archive.state

    def need(self) -> _Term:
        return self

    async def propose(self, command: Command) -> Settled:
        outcome = self._archive.apply(command)
        return Settled(self.state.index, outcome)


def _answer(reading: Reading, query: Query) -> Any:
    try:
        found = reading.read(query)
    except TitanError as error:
        return error.code
    if isinstance(query, ListDead):  # those of one millisecond have no order
        return sorted(found, key=lambda one: one.job)
    return as_in_memory([found])[0] if isinstance(found, RunView) else found


def _logs(state: State, run: RunId) -> Iterable[Any]:
    for job in state.runs[run].jobs.values():
        for one in job.history:
            packs = {pack.digest for pack in packs_with(state, run, one.attempt)}
            yield state.log_tail.get(one.attempt), packs


def as_in_memory(views: Iterable[RunView]) -> list[RunView]:
    return [msgspec.structs.replace(one, archived=False) for one in views]
