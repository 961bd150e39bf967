"""What `TitanSaver` also does in editions 1 and 2: exact copies of values, and recorded direct use."""

from __future__ import annotations

import builtins
import os
import pickle
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Any

import msgspec
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    CheckpointTuple,
)

from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.compat.langgraph import unrecorded
from titan.compat.langgraph.exact_values import allows_pickle, exact_copy, pickled
from titan.compat.langgraph.process_state import note_changes
from titan.compat.steps import adapters
from titan.errors import UserError
from titan.integrations.langgraph import saver as public
from titan.integrations.langgraph.chunks import Chunks
from titan.integrations.langgraph.saver import _EXACT, CALL_MARK, _Links, _place, _Row, _Write
from titan.limits import SAVER_LISTING_BYTES_MAX
from titan.sdk import current, step

keep_released_name(globals())


class TitanSaver(public.TitanSaver):
    """See the public class."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.is_replayed = False  # by `durable`: a retry lists what it did at that point of the job
        # By the token of a running call, and the id of a checkpoint or task: until that is written, or
        # from a retry's read until its use.
        self.links: dict[str, dict[str, tuple[str, bytes, bytes]]] = {}

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """Returns the checkpoint that `config` names, or the newest of its thread."""
        is_of_run = _is_of_run(config)
        if not is_of_run and self._records() and not adapters.is_in_adapter():
            return step("graph checkpoint", key=_place(config))(lambda: self._read(config))
        found = self._read(config)
        if is_of_run and not _place(config)[1]:  # before its first node
            self._before_write(config, continues=found is not None)
        elif found and not self.is_replayed:
            unrecorded.check_reached(_place(config)[0], found.metadata.get(CALL_MARK))
        return found

    def _records(self) -> bool:
        """Whether the program's own calls are steps: a retry finds the threads in a later state."""
        try:
            return self.is_replayed and current() is not None
        except UserError:  # it is no task
            return False

    def _change(self, name: str, threads: Sequence[str], change: Callable[[], None]) -> None:
        if self._records():
            step(f"graph {name}", key=[*map(str, threads)])(lambda: change())  # noqa: PLW0108 - its name
            return
        self._before_plain_change(threads)
        change()

    def _before_plain_change(self, threads: Iterable[str]) -> None:
        """A retry's durable calls need their threads as the earlier attempt has left them."""
        for thread in filter(unrecorded.was_called, map(str, threads)):
            for _, row in islice(self._rows(thread, ""), 1):
                token = self._load(row.metadata, self._chunks(thread)).get(CALL_MARK)
                unrecorded.check_reached(thread, token)
            unrecorded.uses().changed.add(thread)

    def _before_write(self, config: RunnableConfig, *, continues: bool) -> None:
        if CALL_MARK in (config.get("metadata") or {}):
            return
        if not self._records():
            self._before_plain_change(_place(config)[:1])
            if continues:
                unrecorded.warn_of_repetition()
        elif not adapters.is_in_adapter():
            unrecorded.check_first_write(_place(config)[0])

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002 - LangGraph's name
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        """Yields the matching checkpoints, the newest first."""
        given = (config or {}).get("configurable", {})
        before_id = (before or {}).get("configurable", {}).get("checkpoint_id")
        place = given.get("thread_id"), given.get("checkpoint_ns")

        def reached(saved: CheckpointTuple) -> CheckpointTuple:
            if not self.is_replayed:
                unrecorded.check_reached(_place(saved.config)[0], saved.metadata.get(CALL_MARK))
            return saved

        found = map(reached, super().list(config, filter=filter, before=before, limit=limit))
        if not self._records() or CALL_MARK in (filter or {}) or adapters.is_in_adapter():
            return found
        return self._as_first_listed(found, key=(str(place), before_id, limit, repr(filter)))

    def _as_first_listed(
        self, found: Iterator[CheckpointTuple], *, key: object
    ) -> Iterator[CheckpointTuple]:
        """The program may delete them later. Beyond a limit, only their places are recorded."""

        def listed() -> builtins.list[Any]:
            room, kept = SAVER_LISTING_BYTES_MAX, []
            for one in found:
                data = pickled(one) if room > 0 else b""
                room -= len(data)
                is_kept = data and room > 0 and not adapters.holds_secret(data)
                kept.append(one if is_kept else one.config)
            return kept

        for one in step("graph checkpoints", key=key)(listed):
            if (whole := self._read(one) if type(one) is not CheckpointTuple else one) is None:
                why = "a thread's history cannot be listed again, since it has been deleted"
                raise unrecorded.refusal(why, "read it in a step")
            yield whole

    def put(self, config: RunnableConfig, *args: Any, **more: Any) -> RunnableConfig:
        """Stores a checkpoint, after what its nodes have changed in memory."""
        thread, _, parent = _place(config)
        if not _is_of_run(config):
            self._before_write(config, continues=parent is not None)
        note_changes(thread)
        return super().put(config, *args, **more)

    def put_writes(
        self,
        config: RunnableConfig,
        writes: Sequence[tuple[str, Any]],
        task_id: str,
        task_path: str = "",
    ) -> None:
        """Stores a task's writes, after what it has changed in memory."""
        if not _is_of_run(config):
            self._before_write(config, continues=True)
        super().put_writes(config, writes, task_id, task_path)

    def _put_writes(self, config: RunnableConfig, *args: Any, **more: Any) -> None:
        note_changes(_place(config)[0])
        super()._put_writes(config, *args, **more)

    def delete_for_runs(self, run_ids: Sequence[str]) -> None:
        """Deletes the checkpoints and writes of LangGraph runs, whose threads must not be running."""
        delete = super().delete_for_runs
        if self._records():
            step("graph delete runs", key=[*map(str, run_ids)])(lambda: delete(run_ids))
        else:
            self._before_plain_change(self._rows_of_runs(run_ids))
            delete(run_ids)

    def delete_thread(self, thread_id: str) -> None:
        """Deletes all checkpoints and writes of a thread."""
        self._change("delete", [thread_id], partial(super().delete_thread, thread_id))

    def copy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        """Copies all checkpoints and writes of a thread."""
        copy = partial(super().copy_thread, source_thread_id, target_thread_id)
        self._change("copy", [target_thread_id], copy)

    def prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        """Deletes all but the newest checkpoint of each namespace, or with `"delete"`, all."""
        threads = [*map(str, thread_ids)]
        self._change("prune", threads, partial(super().prune, threads, strategy=strategy))

    def _serialized(self, value: Any) -> bytes:
        exact = exact_copy(value) if self.is_replayed and allows_pickle(self.serde) else b""
        try:
            usual = super()._serialized(value)
        except TypeError:
            if not exact:
                raise
            usual = b"only a pickle\0"  # which the serializer refuses to load
        return _EXACT + b"\0" + msgspec.msgpack.encode((exact, usual)) if exact else usual

    def _loaded(self, raw: bytes) -> Any:
        kind, _, data = raw.partition(b"\0")
        if kind == _EXACT and allows_pickle(self.serde):
            try:
                return pickle.loads(msgspec.msgpack.decode(data)[0])  # noqa: S301 - see `allows_pickle`
            except Exception as error:  # another program may lack its classes
                if self.is_replayed:
                    warn("changed_type", f"a checkpoint's value may have lost its type: {error!r}")
        return super()._loaded(raw)

    def _take_links(self, id_: str) -> _Links:
        found = (one.pop(id_, None) for one in [*self.links.values()])
        return next((public._CallLinks(*one) for one in found if one), None)

    def _keep_links(self, id_: str, links: _Links) -> None:
        if links and os.environ.get("TITAN_ATTEMPT_NUMBER", "1") != "1":
            self.links.get(links[0], {})[id_] = links

    def _tuple(self, thread: str, row: _Row, chunks: Chunks) -> CheckpointTuple:
        self._keep_links(row.id, row.links)
        return super()._tuple(thread, row, chunks)

    def _pending(self, writes: Sequence[_Write], chunks: Chunks) -> builtins.list[Any]:
        for write in writes:
            self._keep_links(write.order[1], write.links)
        return super()._pending(writes, chunks)


def _is_of_run(config: RunnableConfig) -> bool:
    """Whether a running graph asks, and not the program or `update_state`."""
    return "__pregel_runtime" in config["configurable"]
