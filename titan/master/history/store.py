"""The segments as one master has them: keeps the index equal to the state, and loads single runs.

Nothing is opened, and SQLite is never called, until the cluster has a segment.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from functools import partial
from itertools import islice
from operator import attrgetter
from pathlib import Path
from typing import Final, Generic, NamedTuple, TypeVar

from titan import limits
from titan.api.history import AuditSegment, Segment
from titan.errors import TitanError, Unavailable
from titan.fsm.activity.calls import Ending, ending_of
from titan.fsm.archive.rows import Rows, rows_of
from titan.ids import Digest, RunId
from titan.master.blobs.keeper import BlobKeeper
from titan.master.history import segments
from titan.master.history.call_tracker import CallTracker
from titan.master.history.index import DAMAGED, Found, Index
from titan.master.history.segments import described, home_of, name_of
from titan.master.state.replica import Replica

log = logging.getLogger(__name__)
T = TypeVar("T")

_PERIOD_S: Final = 1.0
_RETRY_S: Final = 5.0  # for a segment or an index that could not be read
_CACHED_S: Final = 60.0
_READ_TIMEOUT_S: Final = 60.0
_CHECK_SLICE_S: Final = 0.01  # of checking the index, before a query gets its turn
_PATROL_S: Final = 5.0  # for one segment: those of a million runs take three hours
_SOUGHT_MAX: Final = 200  # files looked for at one patrol: those of a million runs take a minute
_NAMED_MAX: Final = 3
_PROBLEMS_NAMED_MAX: Final = 10
_REMEDY: Final = (
    "start the other masters, or copy the file whose name begins like that from a backup to "
    "blobs/XX/ in a master's data directory, where XX are its first two characters"
)
_LOADS_AT_ONCE: Final = 2  # each holds a run in memory


class Seen(NamedTuple, Generic[T]):
    """An answer of the index. `gap` says what it lacks, and is "" if it is complete."""

    value: T
    segments: Mapping[Digest, Segment]
    gap: str


class _Survey(NamedTuple):
    """What one pass over a table of segments has found. The state replaces that table to change it."""

    segments: dict[Digest, Segment]
    namespaces: set[str]
    unindexed: set[Digest]


class SegmentStore:
    """`run` is a side task of the master."""

    def __init__(
        self,
        folder: Path,
        replica: Replica,
        blobs: BlobKeeper,
        *,
        is_current: Callable[[], bool] = lambda: True,
        now_ms: Callable[[], int] | None = None,
    ) -> None:
        self._is_current = is_current  # whether this master's state is what the cluster's is now
        self.replica = replica
        self.blobs = blobs
        self.calls = CallTracker(replica)
        self.now_ms = now_ms or (lambda: replica.state.now_ms)
        self._index = Index(folder)
        self._turn = asyncio.Lock()  # first come, first served
        self._thread = threading.Lock()  # a cancelled caller leaves its thread running
        self._indexed: set[Digest] = set()
        self._surveyed: _Survey | None = None
        self._is_open = False
        self._unreadable: dict[Digest, str] = {}
        self._broken = ""  # why the index cannot be used
        self._wanted = asyncio.Event()
        self._advanced = asyncio.Event()
        self._loads = asyncio.Semaphore(_LOADS_AT_ONCE)
        self._cached: dict[tuple[Digest, RunId], Rows] = {}
        self._cached_jobs = 0
        self._cached_s = 0.0

    def problems(self) -> list[tuple[str, str]]:
        """What an operator has to know, each after its namespace, or "" if it concerns all."""
        state, lost = self.replica.state, dict[str, list[Segment | AuditSegment]]()
        for digest in self._unreadable:
            if one := state.segments.get(digest) or state.audit_segments.get(digest):
                lost.setdefault(home_of(one), []).append(one)
        found = [
            (name, cause)
            for name, own in lost.items()
            for cause in self._lost(own, most=_PROBLEMS_NAMED_MAX)
        ]
        return found + [("", self._broken)] * bool(self._broken and state.segments)

    def _lost(self, lost: Sequence[Segment | AuditSegment], *, most: int) -> list[str]:
        if not lost:
            return []
        names = [described(one) for one in lost[:most]]
        names += [f"{len(lost) - most} more segments"] * (len(lost) > most)
        return [f"{', '.join(names)} cannot be read: {self._unreadable[lost[0].digest]}"]

    def _is_named(self, digest: Digest) -> bool:
        return digest in self.replica.state.segments or digest in self.replica.state.audit_segments

    # --- asking -------------------------------------------------------------------------------

    async def catch_up(self, namespace: str | None, *, wait_s: float | None = None) -> None:
        """Wait a moment for the index to have all segments, or those of a namespace."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_s or limits.HISTORY_WAIT_S):
                while not self._broken and any(self._lacking(namespace)):
                    self._wanted.set()
                    await self._advanced.wait()

    def _lacking(self, namespace: str | None) -> Iterator[Digest]:
        known, _, unindexed = self._survey()
        new = (digest for digest in unindexed if digest not in self._unreadable)
        return (digest for digest in new if namespace in (None, known[digest].namespace))

    def has_archive(self, namespace: str) -> bool:
        """Return whether the namespace has a segment."""
        return namespace in self._survey().namespaces

    def _survey(self) -> _Survey:
        known = self.replica.state.segments
        if self._surveyed is None or self._surveyed.segments is not known:
            namespaces = set(map(attrgetter("namespace"), known.values()))
            self._surveyed = _Survey(known, namespaces, known.keys() - self._indexed)
        return self._surveyed

    async def ask(
        self, work: Callable[[Index], T], *, namespace: str | Set[str] | None, empty: T
    ) -> Seen[T]:
        """Query the segments that the state has at this call, so that no run is seen twice or missed.

        It takes its turn before it first waits: no later change of the state reaches the index earlier.
        """
        known, until_s = self.replica.state.segments, time.monotonic() + limits.HISTORY_WAIT_S

        def query(index: Index) -> tuple[set[Digest], T] | None:
            return (index.limit_to(known), work(index)) if index.verify(until_s=until_s) else None

        try:
            if (answer := await self._call(query)) is None:
                raise Unavailable("this master is still checking its index")
        except Unavailable as error:
            return Seen(empty, known, f"the history is incomplete: {error}")
        lacking, value = answer
        names = {namespace} if isinstance(namespace, str) else namespace
        missing = [
            known[one] for one in sorted(lacking) if names is None or known[one].namespace in names
        ]
        return Seen(value, known, self._gap(missing))

    def _gap(self, missing: list[Segment]) -> str:
        lost = self._lost(
            [one for one in missing if one.digest in self._unreadable], most=_NAMED_MAX
        )
        lost += [_REMEDY] * bool(lost)
        if runs := sum(one.runs for one in missing if one.digest not in self._unreadable):
            lost.append(f"{runs} archived runs are still being indexed")
        return f"the history is incomplete: {'; '.join(lost)}" if lost else ""

    async def _call(self, work: Callable[[Index], T]) -> T:
        """Raises `Unavailable`. A damaged index is discarded."""

        def locked() -> T:
            with self._thread:
                try:
                    return work(self._index)
                except (*DAMAGED, OSError) as error:
                    (self._index.discard if _is_damage(error) else self._index.close)()
                    raise

        async with self._turn:
            try:
                return await asyncio.to_thread(locked)
            except (*DAMAGED, OSError) as error:
                self._indexed, self._is_open, self._surveyed = set(), False, None
                self._wanted.set()
                log.warning("the history index failed and is reopened or rebuilt: %s", error)
                raise Unavailable(f"this master's index of it has failed: {error}") from None

    # --- loading ------------------------------------------------------------------------------

    async def load(self, found: Found) -> Rows:
        """A whole run. Do not change it. Raises `Unavailable`, which names the segment."""
        key = found.segment, found.head.outline.id
        self._cached_s = asyncio.get_running_loop().time()
        if (rows := self._cached.get(key)) is not None:
            return rows
        async with self._loads:
            if (rows := self._cached.get(key)) is None:
                rows = await self.read(
                    found.segment,
                    lambda data: rows_of(segments.read_records(data, key[1:])),
                    offset=found.start,
                    length=found.end - found.start,
                )
        if key not in self._cached:
            self._cached[key] = rows
            self._cached_jobs += len(rows.run.jobs)
        while self._cached_jobs > limits.HISTORY_CACHED_JOBS_MAX and len(self._cached) > 1:
            self._cached_jobs -= len(self._cached.pop(next(iter(self._cached))).run.jobs)
        return rows

    async def load_together(self, found: Sequence[Found]) -> dict[RunId, Rows]:
        """Load runs that lie in the same blocks of a segment, and decompress those once."""
        first, names = found[0], {one.head.outline.id for one in found}
        if len(found) == 1:
            return {first.head.outline.id: await self.load(first)}
        async with self._loads:
            parse = partial(segments.read_rows, runs=names)
            return await self.read(
                first.segment, parse, offset=first.start, length=first.end - first.start
            )

    async def read(
        self, digest: Digest, parse: Callable[[bytes], T], *, offset: int = 0, length: int = 0
    ) -> T:
        """Parse bytes of a segment in a thread. A missing or damaged copy is fetched again."""
        try:
            async with asyncio.timeout(_READ_TIMEOUT_S):
                pieces = [piece async for piece in self.blobs.stream(digest, offset, length)]
            return await asyncio.to_thread(lambda: parse(b"".join(pieces)))
        except (TitanError, OSError, ValueError) as error:
            why = str(error) or "reading it took too long"
            if self._is_named(digest):
                if digest not in self._unreadable:
                    log.warning("%s cannot be read: %s", name_of(digest), why)
                self._unreadable[digest] = why
            raise Unavailable(
                f"{name_of(digest)} cannot be read: {why}",
                hint=_REMEDY,
            ) from None

    # --- indexing -----------------------------------------------------------------------------

    async def run(self) -> None:
        """Follow the state, newest segments first, and look for damage to the index and the segments."""
        patrol = asyncio.create_task(self._patrol(), name="history patrol")
        try:
            loop, retry_s = asyncio.get_running_loop(), 0.0
            while True:
                if retries := loop.time() >= retry_s:
                    retry_s = loop.time() + _RETRY_S
                if (self.replica.state.segments or self._indexed) and (retries or not self._broken):
                    await self._update(retries=retries)
                if loop.time() > self._cached_s + _CACHED_S:
                    self._cached, self._cached_jobs = {}, 0
                if patrol.done():
                    patrol.result()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_PERIOD_S):
                        await self._wanted.wait()
                self._wanted.clear()
        finally:
            patrol.cancel()
            await asyncio.wait([patrol])

    async def close(self) -> None:
        """After `run` has ended."""
        await self._call(Index.close)

    async def _patrol(self) -> None:
        """Nobody may read an old segment for months, while its other copies and its backups go too."""
        todo: list[Digest] = []
        unsought: list[Digest] = []
        while True:
            await asyncio.sleep(_PATROL_S)
            with contextlib.suppress(Unavailable):
                while self._is_open and not await self._call(_check_a_slice):
                    pass
            state = self.replica.state
            if named := [*state.audit_segments, *state.segments]:
                todo, unsought = todo or named, unsought or named[:]
                sought, unsought = unsought[:_SOUGHT_MAX], unsought[_SOUGHT_MAX:]
                for digest in await self._suspects(sought, next_one=todo.pop()):
                    await self._look_at(digest)

    async def _suspects(self, sought: list[Digest], *, next_one: Digest) -> list[Digest]:
        """The next one in turn, those that are missing here, and audit segments that were unreadable."""
        state = self.replica.state
        again = [one for one in self._unreadable if one in state.audit_segments]
        absent = await self.blobs.absent(one for one in sought if one not in self._unreadable)
        blob = state.blobs.get(next_one)
        return [*absent, *again] + [next_one] * (blob is not None and blob.stored is None)

    async def _look_at(self, digest: Digest) -> None:
        with contextlib.suppress(Unavailable):
            if self._is_named(digest):
                await self.read(digest, len)
                if digest not in self.replica.state.segments:  # those are left to `_add`
                    self._unreadable.pop(digest, None)

    async def _update(self, *, retries: bool) -> None:
        try:
            try:
                await self._follow(retries=retries)
            except Unavailable:  # a damaged index is gone by now
                await self._follow(retries=False)
            self._broken = ""
        except Unavailable as error:
            self._broken = f"the history cannot be searched: {error}"
        self._tell()

    def _tell(self) -> None:
        self._advanced.set()
        self._advanced = asyncio.Event()

    async def _follow(self, *, retries: bool) -> None:
        if not self._is_open:
            self._indexed, self._is_open = await self._call(Index.segments), True
            self._surveyed = None
        known, _, unindexed = self._survey()
        self._unreadable = {
            one: why for one, why in self._unreadable.items() if self._is_named(one)
        }
        due = unindexed | self._unreadable.keys()
        for digest in list(islice(filter(due.__contains__, reversed(known)), len(due))):
            if retries if digest in self._unreadable else digest not in self._indexed:
                await self._add(digest)
                self._tell()
        if not self._is_current():  # the entries still to be applied may add the others again
            return
        known, _, unindexed = self._survey()
        has_others = len(self._indexed) + len(unindexed) > len(known)
        for digest in sorted(self._indexed.difference(known)) if has_others else ():
            await self._call(partial(Index.remove, digest=digest))
            self._indexed.discard(digest)
            if digest in self.replica.state.segments:  # The same runs were archived again.
                self._surveyed = None

    async def _add(self, digest: Digest) -> None:
        state = self.replica.state
        if (segment := state.segments.get(digest)) is None:
            return
        end = state.blobs[digest].size - segments.FOOTER.size
        try:
            if digest in self._unreadable:  # the damage may be in any part of it
                await self.read(digest, len)
            start = await self.read(digest, segments.contents_start, offset=end)
            entries = await self.read(digest, _entries, offset=start, length=end - start)
            calls: dict[RunId, Ending] = {}
            if names := {head.outline.id for _, head in entries if head.outline.is_detached}:
                calls = await self.read(digest, partial(_endings, names), length=start)
        except Unavailable:
            return
        await self._call(lambda index: index.add(digest, segment.namespace, entries, calls))
        self._indexed.add(digest)
        self._survey().unindexed.discard(digest)
        self._unreadable.pop(digest, None)


def _check_a_slice(index: Index) -> bool:
    return index.verify(until_s=time.monotonic() + _CHECK_SLICE_S, scrubs=True)


def _entries(contents: bytes) -> list[tuple[segments.Entry, segments.Head]]:
    return [(one, segments.read_head(one.head)) for one in segments.read_contents(contents)]


def _endings(calls: set[RunId], data: bytes) -> dict[RunId, Ending]:
    found = segments.read_rows(data[len(segments.MAGIC) :], calls)
    return {name: ending_of(rows.run) for name, rows in found.items()}


def _is_damage(error: Exception) -> bool:
    """Not a full disk, for example, or a query that is too complex."""
    if name := getattr(error, "sqlite_errorname", ""):
        return name.startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB", "SQLITE_CONSTRAINT"))
    return not isinstance(error, OSError | sqlite3.ProgrammingError)
