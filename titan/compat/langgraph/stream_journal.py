"""The items that a call has streamed, so that a retry can repeat those of the nodes that it skips.

A task's items are stored before its writes, and all items of a superstep before its last checkpoint.
So whatever a retry finds finished has a record. The items of a node that runs again are dropped, and a
model's half answer is never continued with another. Records are deleted when the call's result is recorded.
"""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import pickle
import threading
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple

import msgspec

from titan.compat.agents import keep_released_name
from titan.compat.langgraph.exact_values import pickled
from titan.integrations.langgraph.chunks import Chunks, Ref
from titan.sdk import TitanClient

keep_released_name(globals())

Chunk = tuple[tuple[str, ...], str, Any]  # LangGraph's item: namespace, stream mode and data
_NO_OUTPUT: Final = ("__interrupt__", "__resume__", "__error__")  # a task with only these reruns
_INCOMPLETE: Final = "incomplete"  # the key that says that an item is in no record


class _Item(msgspec.Struct, frozen=True, array_like=True):
    namespace: tuple[str, ...]
    mode: str
    data: bytes = b""
    state: dict[str, tuple[bool, Ref]] | None = None  # instead: most of it repeats in each item


class _Record(msgspec.Struct, array_like=True):
    items: list[tuple[int, _Item]]  # with their positions in the superstep
    attempt: int
    callers: tuple[str, ...] = ()  # of a `@task`


class _Due(NamedTuple):
    """An item of a finished task, which waits until the graph gets to that task or a caller of it."""

    order: tuple[int, int]
    task: str
    callers: tuple[str, ...]
    item: _Item


class StreamJournal:
    """Of one call, below `prefix`. Whoever adds items or records holds `lock`."""

    def __init__(self, client: TitanClient, prefix: str, *, attempt: int) -> None:
        self.lock = threading.RLock()
        self.attempt = attempt
        self.deliver: Callable[[Chunk, bool], None] = lambda _chunk, _is_repeated: None
        self.copies: dict[int, Chunk] = {}  # repeated and not yet read, by the `id` of their data
        self._client, self._prefix = client, prefix
        self._stored: dict[bytes, bytes] = {}
        self._chunks = self._new_chunks()
        self._unstored: dict[str, bytes] = {}
        self._storing = threading.Lock()
        self._earlier: dict[str, dict[tuple[int, str], _Record]] = {}

    def _new_chunks(self) -> Chunks:
        return Chunks(self._client, f"{self._prefix}d/", known=self._stored)

    def load(self, rows: Iterable[Any]) -> bool:
        """Reads the records of earlier attempts. Returns whether they are complete."""
        for row in rows:
            kind, _, name = row.key.removeprefix(self._prefix).partition("/")
            if kind == "d":
                self._stored[bytes.fromhex(name)] = row.value
            elif kind == _INCOMPLETE:
                return False
            else:  # these keys sort after the chunks
                graph, step, task = name.split("/")
                data = zlib.decompress(self._chunks.read(row.value))
                record = msgspec.msgpack.decode(data, type=_Record)
                self._earlier.setdefault(graph, {})[int(step), task] = record
        return True

    @property
    def has_records(self) -> bool:
        """Of earlier attempts."""
        return bool(self._earlier)

    def store(self) -> None:
        """Must precede each write to the call's thread."""
        with self._storing:
            with self.lock:
                rows, chunks = self._unstored, self._chunks
                self._unstored, self._chunks = {}, self._new_chunks()
            chunks.store()
            self._stored.update(chunks.used)
            for key, value in rows.items():
                self._client.store_put(self._prefix + key, value)

    def note_unrecorded(self) -> None:
        """An item has been passed on without a record, so the call cannot be resumed."""
        self._unstored[_INCOMPLETE] = b""

    def _write(self, graph: str, step: int, task: str, record: _Record) -> None:
        data = zlib.compress(msgspec.msgpack.encode(record), 1)
        self._unstored[f"r/{graph}/{step}/{task}"] = self._chunks.add(data)

    def _packed(self, chunk: Chunk) -> _Item:
        namespace, mode, data = chunk
        if mode != "values" or type(data) is not dict or any(type(one) is not str for one in data):
            return _Item(namespace, mode, _pickled(data))
        chunks = self._chunks
        state = {
            name: (True, chunks.add_list(map(_pickled, one)))
            if type(one) is list and one and not isinstance(one[0], int | float)
            else (False, chunks.add(_pickled(one)))
            for name, one in data.items()
        }
        return _Item(namespace, mode, state=state)

    def _repeat(self, item: _Item) -> None:
        chunk = self._unpacked(item)
        self.copies[id(chunk[2])] = chunk
        self.deliver(chunk, True)

    def _unpacked(self, item: _Item) -> Chunk:
        if item.state is None:
            return item.namespace, item.mode, _loaded(item.data)
        state = {
            name: [*map(_loaded, self._chunks.read_list(ref))]
            if is_list
            else _loaded(self._chunks.read(ref))
            for name, (is_list, ref) in item.state.items()
        }
        return item.namespace, item.mode, state


@dataclasses.dataclass
class _Superstep:
    items: list[_Item] = dataclasses.field(default_factory=list)
    positions: dict[str, list[int]] = dataclasses.field(default_factory=dict)  # by task
    callers: dict[str, tuple[str, ...]] = dataclasses.field(default_factory=dict)
    earlier: dict[str, _Record] = dataclasses.field(default_factory=dict)  # by task
    due: deque[_Due] = dataclasses.field(default_factory=deque)
    reached: set[str] = dataclasses.field(default_factory=set)
    moved: set[str] = dataclasses.field(default_factory=set)  # their records have earlier positions


class GraphItems:
    """Of one run of the graph or a subgraph. `parent`: the graph and task that it runs in."""

    def __init__(
        self, journal: StreamJournal, namespace: str, parent: tuple[GraphItems, str] | None
    ) -> None:
        self.journal = journal
        self._parent = parent
        name = f"{parent[1] if parent else ''} {namespace}"
        self._name = hashlib.sha256(name.encode()).hexdigest()[:24]
        self._now = _Superstep()
        self._is_muted = False

    def add(self, chunk: Chunk, task: str) -> None:
        """Passes on a new item of a task, or with "" of the graph itself."""
        if self._is_muted:
            return
        try:
            self._keep(self.journal._packed(chunk), task)
        except TypeError:
            self.journal.note_unrecorded()
        self.journal.deliver(chunk, False)

    def _keep(self, item: _Item, task: str) -> None:
        self._now.positions.setdefault(task, []).append(len(self._now.items))
        self._now.items.append(item)
        self._keep_above(item)

    def _keep_above(self, item: _Item) -> None:
        if self._parent is not None:
            self._parent[0]._keep(item, self._parent[1])

    def _repeat(self, item: _Item, task: str) -> None:
        self._keep(item, task)
        self.journal._repeat(item)

    @contextlib.contextmanager
    def muted(self, is_muted: bool) -> Iterator[None]:
        """For what LangGraph emits only because a retry has resumed it."""
        before, self._is_muted = self._is_muted, self._is_muted or is_muted
        try:
            yield
        finally:
            self._is_muted = before

    def resume(self, step: int, writes: Iterable[tuple[str, str, Any]]) -> bool:
        """Repeats the supersteps before this one, which has `writes`. Returns whether there are any."""
        records = self.journal._earlier.pop(self._name, {})
        ended = sorted(at for at, task in records if at < step and not task)
        for _, item in (one for at in ended for one in records[at, ""].items):
            self._keep_above(item)
            self.journal._repeat(item)
        earlier = {task: one for (at, task), one in records.items() if at == step and task}
        finished = {task for task, channel, _ in writes if channel not in _NO_OUTPUT}
        due = [
            _Due((record.attempt, position), task, record.callers, item)
            for task, record in earlier.items()
            if task in finished
            for position, item in record.items
        ]
        self._now = _Superstep(earlier=earlier, due=deque(sorted(due, key=lambda one: one.order)))
        return bool(ended)

    def has_record(self, task: str) -> bool:
        """Of an earlier attempt."""
        return task in self._now.earlier

    def note_call(self, task: str, *, caller: str) -> None:
        """A node or `@task` calls a `@task`."""
        self._now.callers[task] = (*self._now.callers.get(caller, ()), caller)

    def reach(self, tasks: Iterable[str]) -> None:
        """These tasks are skipped. Their items come in the order of the earlier attempt."""
        due, reached = self._now.due, self._now.reached
        reached.update(tasks)
        while due and not reached.isdisjoint((due[0].task, *due[0].callers)):
            self._now.moved.add(due[0].task)
            self._repeat(due[0].item, due.popleft().task)

    def catch_up(self) -> None:
        """New results come after all earlier ones."""
        self.reach([one.task for one in self._now.due])

    def repeat_task(self, task: str) -> None:
        """Its writes were lost, but the cache has them."""
        for _, item in self._now.earlier[task].items:
            self._repeat(item, task)

    def end_task(self, step: int, task: str) -> None:
        """Its writes are about to be stored."""
        now = self._now
        moved, now.moved = now.moved, set()
        for one in {*moved, task}:
            items = [(at, now.items[at]) for at in now.positions.get(one, ())]
            if items or one in now.earlier:
                callers = now.earlier[one].callers if one in moved else now.callers.get(one, ())
                self.journal._write(
                    self._name, step, one, _Record(items, self.journal.attempt, callers)
                )

    def end_superstep(self, step: int) -> None:
        """Its checkpoint is about to be stored."""
        record = _Record(list(enumerate(self._now.items)), self.journal.attempt)
        self.journal._write(self._name, step, "", record)
        self._now = _Superstep()


def _pickled(value: Any) -> bytes:
    if not (data := pickled(value)):
        raise TypeError(f"cannot pickle a {type(value).__name__}")
    return data


def _loaded(data: bytes) -> Any:
    return pickle.loads(data)  # noqa: S301 - an earlier attempt of this job has written it
