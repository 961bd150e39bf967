"""A state is set aside for a snapshot: in steps, as blocks that `codec.py` reads back.

Freezing happens between two entries, in steps of a few milliseconds: records are encoded as they stand,
thousands at a time, by msgspec in C, but runs only when their blocks are drawn.

Runs and their jobs are most of a large state, so they are copy-on-write, and no entry waits for them.
A freeze only notes which runs and jobs there are. The thread that writes the snapshot encodes them while
entries are applied. Before a handler gets a run or a job, that is encoded as it still is, and the thread
takes these bytes instead. So a new field or a new handler needs nothing here.

There is no lock. The loop saves a record before it changes it; the thread encodes a record before it looks
whether that was saved; encoding holds the interpreter. What was not saved by then had not changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import Any, Final, Self, TypeVar

import msgspec

from titan import limits
from titan.api.history import Segment
from titan.fsm.snapshot.codec import SNAPSHOT_FORMAT, Header, JobsBlock, SavedBlock, encode_block
from titan.fsm.snapshot.codec import encode_block as _block
from titan.fsm.state.model import TABLES, Job, KvItem, Run, State
from titan.fsm.state.packed import PackedCall, packed
from titan.fsm.state.records import KnownResult, SavedPipeline
from titan.fsm.state.security import Trust
from titan.fsm.state.tables import ROWS
from titan.fsm.state.watched import watched
from titan.ids import JobId, RunId
from titan.spec.version_gates import Since

_ROWS_PER_BLOCK: Final = 1024
_ROW_BYTES: Final = 128  # what a row costs besides its value
_LATER_ROW_BYTES: Final = 8  # noting a row takes as long as encoding so many
_RUN_ROWS: Final = 4  # noting a run takes as long as noting so many jobs
_PIPELINE_ROWS: Final = 64  # and so does copying a saved pipeline
_SEEN_BYTES: Final = 24  # of an event that a trigger remembers


JOBS_PER_BLOCK: Final = 2048  # the thread keeps the loop waiting for a millisecond
_SHORT_RUN_JOBS: Final = 64  # saved as a whole; one entry may reach a thousand runs
_BYTES_PER_BLOCK: Final = 512 * 1024

_fields_of_call: Final = attrgetter(*PackedCall.__struct_fields__[1:])

_Row = TypeVar("_Row")
_Saved = dict[str, msgspec.Raw]  # records as they were, by id


class Later(msgspec.Struct, frozen=True):
    """Blocks that are encoded when they are drawn."""

    encode: Callable[[], Iterable[bytes]]
    rows: int  # that were looked at to set it aside


class FrozenRuns:
    """See the module."""

    def __init__(self) -> None:
        self._runs: _Saved = {}  # short ones
        self._jobs: dict[RunId, tuple[Run, _Saved]] = {}  # of each long run

    def parts(self, state: State) -> Iterator[bytes | Later]:
        """The runs in their order: short ones many to a block, a long one before blocks of its jobs."""
        batch: list[Run] = []
        rows = 0
        for run in state.runs.values():
            if packed(run) and rows < JOBS_PER_BLOCK:
                batch.append(run)
                rows += 1
                continue
            is_long = len(run.jobs) > _SHORT_RUN_JOBS
            if batch and (is_long or rows >= JOBS_PER_BLOCK):
                yield self._short(batch)
                batch, rows = [], 0
            if is_long:
                yield from self._long(run)
            else:
                batch.append(run)
                rows += len(run.jobs) + 1
        if batch:
            yield self._short(batch)

    def _short(self, runs: list[Run]) -> Later:
        def encode() -> Iterator[bytes]:
            as_they_were = (packed(run) or self._runs.get(run.id, _encoded(run)) for run in runs)
            for some in by_size(as_they_were, size_of=_size_of_run):
                has_calls = PackedCall in map(type, some)
                yield _calls_block(some) if has_calls else encode_block("runs", some)

        return Later(encode, rows=_RUN_ROWS * len(runs))

    def _long(self, run: Run) -> Iterator[bytes | Later]:
        saved: _Saved = {}
        self._jobs[run.id] = run, saved

        def encode(jobs: list[Job]) -> Iterator[bytes]:
            is_small = _total_bytes(jobs) < _BYTES_PER_BLOCK
            for some in [jobs] if is_small else by_size(jobs, size_of=_size_bytes):
                yield encode_block("jobs", (run.id, _as_they_were(some, saved)))

        yield encode_block("runs", [msgspec.structs.replace(run, jobs={})])
        for jobs in in_blocks(run):
            yield Later(partial(encode, jobs), rows=len(jobs))

    @contextmanager
    def watching(self, state: State) -> Iterator[None]:
        """Handlers may change the state inside. Outside its tables are plain: readers cost nothing."""
        runs = state.runs
        reached: dict[int, tuple[Run, dict[JobId, Job]]] = {}

        def reach(run: Run) -> None:
            if packed(run):  # It never changes, and the freeze keeps it.
                return
            if run.id not in self._jobs:
                if len(run.jobs) <= _SHORT_RUN_JOBS:  # else it is new, or was saved before it grew
                    _save(self._runs, run)
                return
            frozen, saved = self._jobs[run.id]
            if run is frozen and id(run) not in reached:  # a forgotten run's id may be used again
                reached[id(run)] = run, run.jobs
                run.jobs = watched(run.jobs, tell=partial(_save, saved))

        state.runs = watched(runs, tell=reach)
        try:
            yield
        finally:
            state.runs = runs
            for run, jobs in reached.values():
                run.jobs = jobs


def _size_of_run(run: PackedCall | msgspec.Raw) -> int:
    return len(run.data) if isinstance(run, PackedCall) else len(run)


def _calls_block(rows: list[PackedCall | msgspec.Raw]) -> bytes:
    """Encode a `CallsBlock`."""
    calls = [row for row in rows if isinstance(row, PackedCall)]
    runs = [(at, row) for at, row in enumerate(rows) if not isinstance(row, PackedCall)]
    forms = {form: at for at, form in enumerate(dict.fromkeys(call.form for call in calls))}
    records, numbers = [form.record for form in forms], [forms[call.form] for call in calls]
    return encode_block("calls", (records, numbers, list(map(_fields_of_call, calls)), runs))


def in_blocks(run: Run) -> Iterator[list[Job]]:
    """The jobs of a run, a block's worth at a time."""
    jobs = iter(run.jobs.values())
    while some := list(islice(jobs, JOBS_PER_BLOCK)):
        yield some


def by_size(rows: Iterable[_Row], *, size_of: Callable[[_Row], int]) -> Iterator[list[_Row]]:
    """Splits rows into blocks of bounded size: encoding a block takes several times its memory."""
    block: list[_Row] = []
    size = 0
    for row in rows:
        block.append(row)
        size += size_of(row)
        if size >= _BYTES_PER_BLOCK:
            yield block
            block, size = [], 0
    if block:
        yield block


def _save(saved: _Saved, record: Run | Job) -> None:
    if record.id not in saved:
        saved[record.id] = _encoded(record)


def _as_they_were(records: Sequence[Run | Job], saved: _Saved) -> msgspec.Raw:
    together = _encoded(records)
    if not saved or not any(record.id in saved for record in records):
        return together
    return _encoded([saved.get(record.id, _encoded(record)) for record in records])


def _encoded(value: object) -> msgspec.Raw:
    return msgspec.Raw(msgspec.msgpack.encode(value))


def _size_bytes(job: Job) -> int:
    size = len(job.spec) + len(job.output) + len(job.output_notes)
    return size if job.call is None else size + job.call.size_bytes + len(job.call.raised)


def _total_bytes(jobs: Sequence[Job]) -> int:
    """The sum of `_size_bytes`, without a Python call for each of the many small jobs."""
    calls = filter(None, map(attrgetter("call"), jobs))
    fields = (map(attrgetter(one), jobs) for one in ("spec", "output", "output_notes"))
    size: int = sum(one.size_bytes + len(one.raised) for one in calls)
    return size + sum(sum(map(len, one)) for one in fields)


_Part = bytes | Later


class Frozen:
    """A state as it was. Set aside in steps, between which it must not change; drawn by any thread then.

    Until it has been drawn, the state is changed inside `runs.watching` only.
    """

    def __init__(self, state: State) -> None:
        self.runs = FrozenRuns()
        self._header = _block("header", _header(state))
        self._to_do = _parts_of(state, runs=self.runs)
        self._parts: list[_Part] = []
        self.is_whole = False
        self.is_drawn = False

    def step(self) -> bool:
        """Set a step's worth aside. True when that was the last: the state may change again."""
        weight = 0
        for part in self._to_do:
            self._parts.append(part)
            weight += len(part) if isinstance(part, bytes) else part.rows * _LATER_ROW_BYTES
            if weight >= limits.SNAPSHOT_STEP_BYTES:
                return False
        self.is_whole = True
        return True

    def at_once(self) -> Self:
        """All steps in one go."""
        while not self.step():
            pass
        return self

    def __iter__(self) -> Iterator[bytes]:
        """The blocks, once: what has been drawn is let go of."""
        self.at_once()
        yield self._header
        count = 1
        self._parts.reverse()
        while self._parts:
            part = self._parts.pop()
            for block in (part,) if isinstance(part, bytes) else part.encode():
                count += 1
                yield block
        self.is_drawn = True
        yield _block("end", count)


def _parts_of(state: State, *, runs: FrozenRuns) -> Iterator[_Part]:
    """Everything but the header, in the order of the file."""
    if state.version >= Since.SNAPSHOT_VERSION:
        yield _block("needs", state.version)
    yield from runs.parts(state)
    for section, table in TABLES.items():
        for part in _parts(getattr(state, section)) if table.section == ROWS else ():
            for some in _results(part) if section == "results" else (part,):
                yield _block(section, some)
    yield from _stages(state)
    for run, boxes in state.mail.items():
        for job, signals in boxes.items():
            yield _block("mail", {run: {job: signals}})
    for run, steps in state.steps.items():  # from version 5 on only
        for job, of_job in steps.items():
            yield _block("steps", {run: {job: of_job}})
    yield from _saved(state)
    for kv_part in _parts_by_size(state.kv, size_of=_size_of_key):
        yield _block("kv", kv_part)
    for part in _parts_by_size(state.histories, size_of=lambda history: history.size):
        yield _block("histories", part)
    for ring in state.orders.values():
        yield _later("orders", list(ring), rows=len(ring))
    if state.trust != Trust():  # from version 3 on only
        yield _block("trust", state.trust)
    for secret_part in _parts_by_size(
        state.secrets, size_of=lambda secret: sum(len(one.sealed) for one in secret.values)
    ):
        yield _block("secrets", secret_part)  # from version 4 on only
    for part in _parts_by_size(state.triggers, size_of=lambda one: _SEEN_BYTES * len(one.seen)):
        yield _block("triggers", part)  # from version 5 on only
    for part in _parts_by_size(state.ledgers, size_of=lambda one: 2 * _ROW_BYTES * len(one.dates)):
        yield _block("ledgers", part)  # from version 8 on only
    for part in _parts_by_size(state.segments, size_of=_size_of_segment):
        yield _block("segments", part)  # from version 8 on only
    # An older master may get the snapshot while the cluster's version says that it is one of it.
    dead = iter(state.dead if state.version >= Since.REVISIONS else ())
    while letters := list(islice(dead, _ROWS_PER_BLOCK)):
        yield _block("dead", letters)
    for start in range(0, len(state.timers), _ROWS_PER_BLOCK):
        yield _block("timers", state.timers[start : start + _ROWS_PER_BLOCK])


def _header(state: State) -> Header:
    return Header(SNAPSHOT_FORMAT, *(getattr(state, name) for name in Header.__struct_fields__[1:]))


def _stages(state: State) -> Iterator[bytes]:
    """Each run under construction on its own, as a long run is."""
    for stage in state.stages.values():
        bare = msgspec.structs.replace(stage.run, jobs={})
        yield _block("stage", msgspec.structs.replace(stage, run=bare, roots=[], timed=[]))
        for jobs in in_blocks(stage.run):
            yield _block("staged", JobsBlock(stage.run.id, jobs))


def _saved(state: State) -> Iterator[Later]:
    shares_jobs = state.version >= Since.LARGE_SITES
    for saved in state.pipelines.values():
        copy = msgspec.structs.replace(saved, versions=dict(saved.versions))
        yield Later(
            partial(_versions, copy, shares_jobs=shares_jobs),
            rows=_PIPELINE_ROWS + len(copy.versions),
        )


def _versions(saved: SavedPipeline, *, shares_jobs: bool) -> Iterator[bytes]:
    first_with: dict[bytes, int] = {}
    for number, version in saved.versions.items():
        block = SavedBlock(saved.name, saved.next_version, version)
        if shares_jobs and (first := first_with.setdefault(version.jobs, number)) != number:
            bare = msgspec.structs.replace(version, jobs=b"")
            block = SavedBlock(saved.name, saved.next_version, bare, jobs_of=first)
        yield _block("pipelines", block)


def _results(rows: dict[str, KnownResult]) -> Iterator[dict[str, KnownResult]]:
    """Those of archived runs have their outputs."""

    def size_of(row: tuple[str, KnownResult]) -> int:
        return len(row[1].archived.result.output) if row[1].archived else 0

    return map(dict, by_size(rows.items(), size_of=size_of))


def _parts(rows: dict[Any, Any]) -> Iterator[dict[Any, Any]]:
    items = iter(rows.items())
    while part := dict(islice(items, _ROWS_PER_BLOCK)):
        yield part


def _parts_by_size(
    rows: dict[Any, Any], *, size_of: Callable[[Any], int]
) -> Iterator[dict[Any, Any]]:
    return map(dict, by_size(rows.items(), size_of=lambda row: _ROW_BYTES + size_of(row[1])))


def _size_of_key(item: KvItem) -> int:
    return len(item.value) if item.members is None else sum(map(len, item.members))


def _size_of_segment(segment: Segment) -> int:
    return sum(
        _ROW_BYTES * (1 + len(one.digests) + len(one.logs)) for one in segment.files.values()
    )


def _later(section: str, data: object, *, rows: int) -> Later:
    return Later(lambda: (_block(section, data),), rows=rows)
