"""Who follows keys by prefix on this master: each change once and in order, from any log index on.

A watcher is a place in the history of changes (`KeyHistory`). One whose place is forgotten gets
everything that is there now instead, between two marks, and finds out itself what is gone.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from titan.api.coordination import KvList, KvView
from titan.fsm.kernel.events import AnyEvent, KeyChanged, StateReplaced
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.queries.views import kv_view, read_part
from titan.fsm.state.model import KvItem, State
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import KEY_CHANGES_BYTES_MAX, KEY_CHANGES_KEPT, LIST_PAGE_MAX, REPLY_BYTES_MAX
from titan.master.state.replica import Replica
from titan.master.watch.watcher import Admission, Watcher
from titan.spec.namespaces import namespace_of, plain, prefix_of
from titan.wire.channel import Stream
from titan.wire.messages import KeysMark, KeyUpdate, Message, WatchKeys, encode

_encode = msgspec.msgpack.Encoder().encode
_RECORD_BYTES = 256  # what a record costs besides its value


class KeyWatches:
    """The watchers of keys."""

    def __init__(self, replica: Replica, admission: Admission) -> None:
        self._replica = replica
        self._admission = admission
        self._history = KeyHistory()
        self._prefixes: dict[Watcher, str] = {}
        self._woken_at = 0  # the number of the change at which all watchers were woken last

    def on_applied(self, index: int, events: Sequence[AnyEvent]) -> None:
        """An entry was applied, or a snapshot has replaced the state."""
        if events and type(events[0]) is StateReplaced:
            self._history.begin_at(index)
            for watcher in self._prefixes:
                watcher.wake.set()
            return
        keys = [event.key for event in events if type(event) is KeyChanged]
        if not keys:
            return
        self._history.add(index, keys, self._replica.state)
        for watcher, prefix in self._prefixes.items():
            if any(key.startswith(prefix) for key in keys):
                watcher.wake.set()
        if self._history.is_far_behind(self._woken_at):
            self._woken_at = self._history.next  # or the changes of others push their places out
            for watcher in self._prefixes:
                watcher.wake.set()

    async def serve(self, message: WatchKeys, channel: Stream) -> Message:
        """Serve a `WatchKeys` channel; ends only with the connection."""
        with self._admission.enter() as watcher:
            self._prefixes[watcher] = (
                prefix_of(message.namespace or DEFAULT_NAMESPACE) + message.prefix
            )
            try:
                await self._follow(message, channel, watcher)
            finally:
                del self._prefixes[watcher]
        raise AssertionError("a watch of keys has no end")

    async def _follow(self, message: WatchKeys, channel: Stream, watcher: Watcher) -> None:
        history, namespace = self._history, message.namespace or DEFAULT_NAMESPACE
        number = history.number_after(message.after) if message.after > 0 else None
        while True:
            changes = None if number is None else history.since(number)
            if number is None or changes is None:
                number = await self._send_everything(message, channel)
                continue
            behind = history.is_far_behind(number)
            index, number = self._replica.state.index, history.next
            for record in changes:
                if (
                    record.key.startswith(self._prefixes[watcher])
                    and namespace_of(record.key) == namespace
                ):
                    view = record.view(self._replica.state)
                    await _send(channel, plain(record.key), view, index=record.at_index)
            if behind and message.after >= 0:
                await channel.send(encode(KeysMark(kind="at", index=index)))
            if number == history.next:
                await watcher.next_changes(is_deaf=self._admission.is_deaf)

    async def _send_everything(self, message: WatchKeys, channel: Stream) -> int:
        """What is there now; the number of the first change that may not be in it."""
        number, index = self._history.next, self._replica.state.index
        if message.after >= 0:
            await channel.send(encode(KeysMark(kind="begin", index=index)))
        after = ""
        while True:
            query = KvList(prefix=message.prefix, limit=LIST_PAGE_MAX, after=after)
            state = seen_from(self._replica.state, message.namespace)
            page, _, is_cut = read_part(state, query, bytes_max=REPLY_BYTES_MAX)
            for view in page:
                await _send(channel, view.key, view, index=self._replica.state.index)
            if len(page) < LIST_PAGE_MAX and not is_cut:
                break
            after = page[-1].key
        if message.after >= 0:
            await channel.send(encode(KeysMark(kind="end", index=index)))
        return number


async def _send(channel: Stream, key: str, view: KvView | None, *, index: int) -> None:
    await channel.send(encode(KeyUpdate(index=index, key=key, item=_encode(view))))


class KeyRecord(NamedTuple):
    """A key as one entry of the log left it; `item` None: gone, or a set when `is_set`."""

    at_index: int
    key: str
    item: KvItem | None
    is_set: bool

    def view(self, state: State) -> KvView | None:
        """The key as it was; a set as it is by now."""
        item = state.kv.get(self.key) if self.is_set else self.item
        return None if item is None else kv_view(plain(self.key), item)

    @property
    def size(self) -> int:
        """What keeping it costs, about."""
        return _RECORD_BYTES + (len(self.item.value) if self.item is not None else 0)


class KeyHistory:
    """The changes after `floor`, in order. Each has a number; numbers have no gaps.

    Filled by apply, so every master has the same changes at the same log index; bounded in number and
    bytes. Values are kept as they were; of a set only that it changed, because sets may be large.
    """

    def __init__(self) -> None:
        self.floor = 0  # every change at a later index is here
        self.next = 0  # the number of the change that comes next
        self._first = 0
        self._records: dict[int, KeyRecord] = {}
        self._bytes = 0

    def begin_at(self, index: int) -> None:
        """Forget everything: the state was replaced."""
        self._records, self._bytes = {}, 0
        self.next += 1  # whoever had read up to here notices that something is missing
        self._first, self.floor = self.next, index

    def add(self, index: int, keys: Iterable[str], state: State) -> None:
        """The entry at `index` has changed these keys."""
        for key in dict.fromkeys(keys):
            item = state.kv.get(key)
            is_set = item is not None and item.members is not None
            kept = None if item is None or is_set else _copy(item)
            record = KeyRecord(index, key, kept, is_set)
            self._records[self.next] = record
            self.next += 1
            self._bytes += record.size
        while len(self._records) > KEY_CHANGES_KEPT or self._bytes > KEY_CHANGES_BYTES_MAX:
            self._drop_first()

    def _drop_first(self) -> None:
        record = self._records.pop(self._first)
        self._first += 1
        self._bytes -= record.size
        self.floor = record.at_index

    def number_after(self, index: int) -> int | None:
        """The number of the first change after `index`; None when some of those are forgotten."""
        if index < self.floor:
            return None
        number = self.next
        while number > self._first and self._records[number - 1].at_index > index:
            number -= 1
        return number

    def since(self, number: int) -> Iterator[KeyRecord] | None:
        """The changes from this number on, as of now; None when some are forgotten."""
        if number < self._first:
            return None
        return iter([self._records[at] for at in range(number, self.next)])

    def is_far_behind(self, number: int) -> bool:
        """Whether a watcher that has read up to here will soon have to read everything anew."""
        return number - self._first < len(self._records) // 2


def _copy(item: KvItem) -> KvItem:
    return KvItem(
        value=item.value, binary=item.binary, version=item.version, expires_ms=item.expires_ms
    )
