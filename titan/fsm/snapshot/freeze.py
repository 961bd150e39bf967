"""A state is set aside for a snapshot: in steps, as blocks that `codec.py` reads back.

Freezing happens between two entries, in steps of a few milliseconds: records are encoded as they stand,
thousands at a time, by msgspec in C, but runs only when their blocks are drawn (`frozen_runs.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, Final, Self

import msgspec

from titan import limits
from titan.fsm.snapshot.codec import SNAPSHOT_FORMAT, Header, JobsBlock, SavedBlock
from titan.fsm.snapshot.codec import encode_block as _block
from titan.fsm.snapshot.frozen_runs import FrozenRuns, Later, by_size, in_blocks
from titan.fsm.state.model import TABLES, KvItem, State
from titan.fsm.state.security import Trust
from titan.fsm.state.tables import ROWS
from titan.spec.version_gates import Since

_ROWS_PER_BLOCK: Final = 1024
_ROW_BYTES: Final = 128  # what a row costs besides its value
_LATER_ROW_BYTES: Final = 8  # noting a row takes as long as encoding so many
_SEEN_BYTES: Final = 24  # of an event that a trigger remembers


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
            yield _block(section, part)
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
    for secret_part in _parts_by_size(state.secrets, size_of=lambda secret: len(secret.sealed)):
        yield _block("secrets", secret_part)  # from version 4 on only
    for part in _parts_by_size(state.triggers, size_of=lambda one: _SEEN_BYTES * len(one.seen)):
        yield _block("triggers", part)  # from version 5 on only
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
    for saved in state.pipelines.values():
        for version in saved.versions.values():
            data = SavedBlock(saved.name, saved.next_version, version)
            yield _later("pipelines", data, rows=1)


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


def _later(section: str, data: object, *, rows: int) -> Later:
    return Later(lambda: (_block(section, data),), rows=rows)
