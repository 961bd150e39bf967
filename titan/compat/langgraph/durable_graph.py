"""`durable(graph)`: each call of the graph happens once per job, however many attempts the job takes.

A call is two steps. The first gives it a token, which marks every checkpoint that it writes. The second
records its result. So a retry finds it finished, or resumes from a checkpoint with its token, or starts it.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import os
import re
import signal
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Any, Final, cast
from weakref import WeakValueDictionary

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import get_callback_manager_for_config, merge_configs
from langgraph._internal._config import ensure_config
from langgraph._internal._constants import CONFIG_KEY_STRICT_RESUME
from langgraph.errors import GraphDrained
from langgraph.pregel import Pregel
from langgraph.types import Command, StateSnapshot, StateUpdate

from titan.common.singletons import singleton
from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.agents.object_changes import View
from titan.compat.agents.open_calls import OpenCall
from titan.compat.langgraph import (
    answers,
    executors,
    loops,
    process_state,
    random_ids,
    unrecorded,
    wrapped_graph,
)
from titan.compat.langgraph.graph_shapes import enclosed_by, shape_of, shapes_of
from titan.compat.langgraph.input_digests import digest_of
from titan.compat.langgraph.process_state import ProcessState
from titan.compat.langgraph.saver import TitanSaver
from titan.compat.langgraph.stream_journal import StreamJournal
from titan.compat.steps import adapters
from titan.errors import Conflict, UserError
from titan.integrations.langgraph import durable_graph as public
from titan.integrations.langgraph.durable_graph import _is_recorded
from titan.integrations.langgraph.saver import CALL_MARK, NO_TASK
from titan.limits import REPLAYED_ORDER_WAIT_S
from titan.sdk import current, step

keep_released_name(globals())

_Graph = Pregel[Any, Any, Any, Any]
_EVENTS_HINT: Final = 'use stream(…, stream_mode=["messages", "updates"])'
_RANDOM: Final = re.compile(r"[0-9a-f]{8}")


class DurableGraph(public.DurableGraph):
    """What `durable` returns. Its methods take the same arguments as those of `graph`."""

    def __init__(self, graph: _Graph) -> None:
        super().__init__(wrapped_graph.plain(graph))
        cast("TitanSaver", graph.checkpointer).is_replayed = True
        process_state.install()
        answers.install()
        loops.install()
        executors.install()  # its hook for futures comes first

    @property
    def graph(self) -> _Graph:
        """The wrapped graph, for its other methods and attributes. Its calls are durable too."""
        return cast("_Graph", wrapped_graph.routed(self._graph, _callee))

    def invoke(self, input: Any, config: RunnableConfig | None = None, **how: Any) -> Any:  # noqa: A002
        """Runs the graph to its end or its next interrupt."""
        if not _is_recorded():
            return self._graph.invoke(input, config, **how)
        call = _Call(self._graph, "invoke", input, config, how)

        def run(_shown: Any) -> Any:
            given = call.next_input()
            with call.watched():
                result = self._graph.invoke(given, call.config, **call.how)
            call.process.note()
            return call.linked(result)

        recorded = call.begin()
        with call.failing():
            result = call.relinked(recorded(run, input))
        call.finish()
        return result

    async def ainvoke(self, input: Any, config: RunnableConfig | None = None, **how: Any) -> Any:  # noqa: A002
        """See `invoke`."""
        if not _is_recorded():
            return await self._graph.ainvoke(input, config, **how)
        call = _Call(self._graph, "invoke", input, config, how)

        async def run(_shown: Any) -> Any:
            given = await asyncio.to_thread(call.next_input)
            with call.watched():
                result = await self._graph.ainvoke(given, call.config, **call.how)
            await asyncio.to_thread(call.process.note)
            return call.linked(result)

        recorded = await call.abegin()
        with call.failing():
            result = call.relinked(await recorded(run, input))
        await asyncio.to_thread(call.finish)
        return result

    def stream(self, input: Any, config: RunnableConfig | None = None, **how: Any) -> Iterator[Any]:  # noqa: A002
        """Yields the graph's output as it runs."""
        if not _is_recorded():
            yield from self._graph.stream(input, config, **how)
            return
        call = _Call(self._graph, "stream", input, config, how)

        def run(_shown: Any) -> Iterator[Any]:
            yield from call.chunks_before_end()
            given = call.next_input()
            with call.watched():
                for chunk in self._graph.stream(given, call.config, **call.how):
                    call.writes.wait()
                    yield chunk
            call.process.note()

        chunks = call.begin()(run, input)
        with call.failing():
            for chunk in chunks:
                with call.reading(chunk):
                    yield chunk
        call.finish()

    def astream_events(
        self,
        input: Any,  # noqa: A002
        config: RunnableConfig | None = None,
        **how: Any,
    ) -> Any:
        """See `stream_events`. A retry repeats the events of older versions only if all were read."""
        if how.get("version") == "v3":
            return type(self._graph).astream_events(self.graph, input, config, **how)
        return self._astream("events", self._graph.astream_events, input, config, how)

    async def _astream(
        self, kind: str, source: Any, first: Any, config: RunnableConfig | None, how: Any
    ) -> AsyncIterator[Any]:
        if not _is_recorded():
            async for chunk in source(first, config, **how):
                yield chunk
            return
        call = _Call(self._graph, kind, first, config, how)

        async def run(_shown: Any) -> AsyncIterator[Any]:
            for chunk in await asyncio.to_thread(call.chunks_before_end):
                yield chunk
            if call.cancelled_after_s:  # until the same timeout expires
                await asyncio.sleep(call.cancelled_after_s + REPLAYED_ORDER_WAIT_S)
            given = await asyncio.to_thread(call.next_input)
            with call.watched():
                async for chunk in source(given, call.config, **call.how):
                    if not call.writes.is_idle:
                        await asyncio.to_thread(call.writes.wait)
                    yield chunk
            await asyncio.to_thread(call.process.note)

        async def opened(shown: Any) -> AsyncIterator[Any]:
            return run(shown)

        recorded = await call.abegin()
        with call.closing(), call.failing():
            async for chunk in await recorded(opened, first):
                with call.reading(chunk):
                    yield chunk
        await asyncio.to_thread(call.finish)

    def stream_events(self, input: Any, config: RunnableConfig | None = None, **how: Any) -> Any:  # noqa: A002
        """With `version="v3"`, returns LangGraph's views of a durable `stream`."""
        return self.graph.stream_events(input, config, **how)

    def get_state(self, config: RunnableConfig, *, subgraphs: bool = False) -> StateSnapshot:
        """Returns the thread's state. A retry gets the state that it had at this point of the job."""

        def read() -> StateSnapshot:
            return self._graph.get_state(config, subgraphs=subgraphs)

        key = _thread(self._graph, config), config["configurable"].get("checkpoint_id"), subgraphs
        return step("graph state", key=key)(read) if _is_recorded() else read()

    def get_state_history(self, config: RunnableConfig, **how: Any) -> Iterator[StateSnapshot]:
        """Yields the thread's states up to this point of the job, the newest first."""
        return self._graph.get_state_history(config, **how)

    def aget_state_history(
        self, config: RunnableConfig, **how: Any
    ) -> AsyncIterator[StateSnapshot]:
        """See `get_state_history`."""
        return self._graph.aget_state_history(config, **how)

    def update_state(self, config: RunnableConfig, *args: Any, **how: Any) -> Any:
        """Updates the thread's state once, and returns the configuration of the new checkpoint."""
        return self.graph.update_state(config, *args, **how)

    async def aupdate_state(self, config: RunnableConfig, *args: Any, **how: Any) -> Any:
        """See `update_state`."""
        return await self.graph.aupdate_state(config, *args, **how)

    def _update(self, config: RunnableConfig, updates: Sequence[StateUpdate]) -> Any:
        call = _Call(self._graph, "update", updates, config, {})

        def run(*_shown: Any) -> Any:
            if (done := call.own_update()) is not None:
                return done.config
            with call.watched():
                return self._graph.bulk_update_state(call.config, [updates])

        return call.relinked(call.begin()(run, *(one[0] for one in updates)))


def _callee(graph: _Graph, config: RunnableConfig | None) -> _Graph | DurableGraph:
    """A subgraph uses its parent's checkpointer, and is part of that one's call."""
    is_subgraph = "__pregel_checkpointer" in (config or {}).get("configurable", {})
    return DurableGraph(graph) if _is_recorded() and not is_subgraph else graph


@contextlib.contextmanager
def _noting_refusal() -> Iterator[None]:
    try:
        yield
    except Conflict as error:
        current()._note_if_refusal(error)
        raise


class _Linked:
    """A result that shares objects. Recorded steps refer to this class by name."""

    _fields = ("result",)  # what its preview shows

    def __init__(self, result: object, links: bytes) -> None:
        self.result, self.links = result, links


vars(public).update(_Linked=_Linked)  # where records look for it


class _Call:
    """One call that changes a thread."""

    process: ProcessState  # from `begin` on
    writes: executors.Writes  # likewise; a stream yields only what is stored
    _loops: loops.Loops  # likewise
    _open: OpenCall  # likewise

    def __init__(
        self, graph: _Graph, kind: str, given: Any, config: RunnableConfig | None, how: Any
    ) -> None:
        self._graph = graph
        self._saver = cast("TitanSaver", graph.checkpointer)
        self._kind = kind
        self._given = given
        self._thread = _thread(graph, config)
        self._began: dict[str, Any] = {}
        self._is_new = False
        self._skips_all = True  # unless the graph runs, or `process` has been told
        self.config = config or {}
        self.how = how | {"durability": "sync"}
        is_list = kind == "invoke" and how.get("stream_mode", "values") != "values"
        self._has_items = kind == "stream" or is_list
        self._seen: list[Any] = []  # by the caller of a stream
        self._was_left = False  # an earlier attempt has gone on from the middle of this stream
        self._error: BaseException | None = None  # that the task has gone on from

    async def abegin(self) -> Any:
        """A replay may be cancelled sooner than the call was, and still needs what that had changed."""
        begun = asyncio.create_task(asyncio.to_thread(self.begin), name="graph call")
        try:
            return await asyncio.shield(begun)
        except asyncio.CancelledError:
            await begun
            with self.failing():
                raise

    @_noting_refusal()
    def begin(self) -> Any:
        """Returns the step for its result. Calls on a thread are numbered, so a retry must repeat them."""
        asked = digest_of((self._kind, self._given))
        settings = self.config.get("configurable"), self.how.get("context")
        random_ids.record((self._thread, settings, self._given))
        earlier = self._earlier_thread(asked)
        given = self._settings() if self._thread is None else ""

        def look() -> dict[str, Any]:
            if earlier != self._thread:
                raise Conflict(
                    f"this call has the thread_id {self._thread!r}, and had {earlier!r} in an earlier "
                    "attempt, so its nodes would run again",
                    hint='get a random ID from a step: step("thread", uuid.uuid4)',
                    reason="step_changed",
                )
            self._is_new = True
            found: dict[str, Any] = {
                "token": unrecorded.new_token(),
                "asked": asked,
                "given": given,
            }
            found["shapes"] = shapes_of(self._graph)
            if self._thread is not None:
                found["thread"] = unrecorded.thread_mark(self._thread)
                found["settings"] = self._settings() if _RANDOM.search(self._thread) else ""
                found["is_older"] = self._continues_older_thread(self._thread)
                if self._kind == "update":
                    found["newest"] = self._updated().config["configurable"].get("checkpoint_id")
            if isinstance(self._given, Command | None) and self._thread is not None:
                state = self._graph.get_state(self._on(self._thread))
                if state.metadata:  # the call continues from the checkpoint `head`
                    head = state.config["configurable"]["checkpoint_id"]
                    pending = sorted({one.id for one in state.interrupts})
                    found |= {"head": head, "pending": pending, "updates": self._updates()}
            return found

        # Without a thread, only these can tell concurrent calls apart.
        key = (
            (self._thread, "") if self._thread is not None else (None, asked, shape_of(self._graph))
        )
        self._began = step("graph call", key=key if _is_main() else (*key, *filter(None, [given])))(
            look
        )
        if not self._is_new:
            self._check_repeated(asked, given)
        self._warn_of_older_thread()
        self._follow_on_thread()
        if self._is_new and self._kind == "events":
            warn("unrecorded_stream", f"a retry cannot resume astream_events; {_EVENTS_HINT}")
        token = self._began["token"]
        unrecorded.uses().begun.add(token)
        self._open = OpenCall("" if self._kind == "update" else token, is_strict=True)
        end = adapters.begin_call(f"closed {token}", name="a stream")
        self._was_left = end is not None
        self.cancelled_after_s: float = end.args[0] if isinstance(end, TimeoutError) else 0.0
        self._error = adapters.begin_call(token, name="a graph call")
        if isinstance(self._error, GraphDrained) and callable(signal.getsignal(signal.SIGTERM)):
            raise self._refusal(
                "a shutdown may have drained it, and the task went on to other steps",
                "end the task when a shutdown drains its graph",
            )
        self._thread = token if self._thread is None else self._thread
        own: RunnableConfig = {"metadata": {CALL_MARK: token}}
        self.config = merge_configs(self.config, self._on(self._thread), own)
        self.process, self.writes = self._process_state(token), executors.Writes(token)
        self._loops = loops.Loops(token, process=self.process, refuse=self._refusal)
        if not self._is_new:
            self.process.load()
        return step(f"graph {self._kind}", key=token)

    def _check_repeated(self, asked: str, given: str) -> None:
        is_other = (self._began["asked"], self._began["given"]) != (asked, given)
        if random_ids.is_drawn(self._thread or ""):  # perhaps for other work
            is_other |= self._began["settings"] != self._settings()
        if is_other:
            raise Conflict(
                f"this call on the thread {self._thread!r} has another input or context than before",
                hint="a retry must repeat the same calls; get times and random IDs from a step",
                reason="step_changed",
            )
        if self._thread in unrecorded.uses().changed:
            raise self._refusal(
                "this attempt has deleted or changed its checkpoints",
                "do that through the graph's own checkpointer, after durable(graph)",
            )

    def _process_state(self, token: str) -> ProcessState:
        """Its callbacks include those that a context manager has set."""
        manager = get_callback_manager_for_config(ensure_config(self._graph.config, self.config))
        settings = dict(merge_configs(self._graph.config, self.config)["configurable"])
        return ProcessState(
            self._graph,
            token=token,
            data={"context": self.how.get("context"), "configurable": settings},
            callbacks=[one for one in manager.handlers if type(one).__name__ != "LangChainTracer"],
            seen=self._seen,
            given=self._given,
            has_reader=self._kind == "events" or (self._kind == "stream" and self._is_live()),
            refuse=self._refusal,
        )

    def _is_live(self) -> bool:
        """Whether its stream has items of unfinished nodes."""
        modes = self.how.get("stream_mode") or self._graph.stream_mode
        return bool(self.how.get("subgraphs")) or modes not in ("values", "updates")

    @contextlib.contextmanager
    def closing(self) -> Iterator[None]:
        """Leaving an asynchronous stream cancels its nodes, and the task may go on from their items."""
        began_s = time.monotonic()
        try:
            yield
        except (GeneratorExit, asyncio.CancelledError) as error:
            is_cancelled = isinstance(error, asyncio.CancelledError)
            if (is_cancelled or (self._seen and self._is_live())) and not self._was_left:
                self.process.note()
                with contextlib.suppress(UserError):  # a replay then refuses
                    AttemptNotes("graph closed", self._began["token"]).write(self._seen)
                key = f"closed {self._began['token']}"
                end = TimeoutError(time.monotonic() - began_s) if is_cancelled else EOFError()
                adapters.note_failed_call(key, end, is_raised=is_cancelled)
            raise

    def _follow_on_thread(self) -> None:
        """A stream that the caller has left cannot be resumed once another call has used its thread."""
        if self._thread is None:
            return
        streams = _threads_of(os.environ.get("TITAN_ATTEMPT"))
        if (left := streams.get(self._thread)) is not None:
            with contextlib.suppress(UserError):  # a replay then refuses
                AttemptNotes("graph left", left._began["token"]).write(left._seen)
        streams[self._thread] = self if self._kind in ("stream", "events") else None

    def _end_on_thread(self) -> None:
        streams = _threads_of(os.environ.get("TITAN_ATTEMPT"))
        if streams.get(str(self._thread)) is self:
            streams[str(self._thread)] = None

    def _continues_older_thread(self, thread: str) -> bool:
        """With LangGraph's `InMemorySaver`, each graph and each start of a program has new threads.

        Raises `UserError` if the call would drop a field of another graph of this job, and
        `Conflict` if the job has used the thread before it started over.
        """
        before = _savers_of(os.environ.get("TITAN_ATTEMPT")).get(thread)
        is_input = self._kind != "update" and not isinstance(self._given, Command | None)
        if not (is_input and self._saver.is_default) or before is self._saver:
            return False
        saved = self._saver._read(self._on(thread))
        if saved is not None:
            unrecorded.check_not_restarted(thread, saved.metadata.get(CALL_MARK))
        names = saved.checkpoint["channel_values"] if saved and before else ()
        fields = {one for one in names if ":" not in one and not one.startswith("__")}
        if lost := sorted(fields - self._graph.channels.keys()):
            raise UserError(
                f"another graph uses the thread {thread!r}, and would lose {', '.join(lost)}",
                hint="give each graph its own thread_id, or share it with checkpointer=TitanSaver()",
            )
        return saved is not None

    def _warn_of_older_thread(self) -> None:
        """In every attempt, since users see the log of the last."""
        if self._thread is not None and self._saver.is_default:
            _savers_of(os.environ.get("TITAN_ATTEMPT"))[self._thread] = self._saver
        if self._began.get("is_older"):
            warn(
                "continued_thread",
                f"the thread {self._thread!r} continues from the state that another job or graph has left; "
                "to start anew, use another thread_id. If you mean it, compile the graph with "
                "checkpointer=TitanSaver()",
            )

    def _settings(self) -> str:
        """A digest of what the call gives its nodes beside the input, and of the form of its result."""
        context = self.how.get("context")
        attributes = getattr(context, "__dict__", {}).items()
        scalars = {name: one for name, one in attributes if isinstance(one, str | int | float)}
        settings = merge_configs(self._graph.config, self.config).get("configurable", {})
        form = [self.how.get(one) for one in ("stream_mode", "output_keys", "subgraphs", "version")]
        enclosed = [] if _is_main() else enclosed_by(self._graph)
        return digest_of([context, scalars, settings, form, *enclosed])

    def _earlier_thread(self, asked: str) -> str | None:
        """That of the call of this graph which had the same input and place in an earlier attempt.

        Concurrent calls may swap places, so they count only if their threads look random.
        """
        thread = self._thread
        if thread is None or not (_is_main() or _RANDOM.search(thread)):
            return thread
        return str(step("graph thread", key=(asked, *self._graph.nodes))(lambda: thread))

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """While the graph runs."""
        journal, self._skips_all = self._loops.journal, False
        store: Callable[[], object] = journal.store if journal else bool
        if self._kind == "update":  # the ID of its checkpoint is random
            store = functools.partial(self.process.note_generators, ())
        self.process.stores_generators = self._kind == "invoke"  # a stream's reader may draw too
        self._saver.links[token := self._began["token"]] = {}
        try:
            with self.process.watched(str(self._thread), store_items=store):
                yield
            self._open.finish(has_record=True)
        finally:
            del self._saver.links[token]

    def linked(self, result: Any) -> Any:
        """What to record of its result."""
        links = self.process.links_in([result], given=self._given)
        return _Linked(result, links) if links else result

    @_noting_refusal()
    def relinked(self, recorded: Any) -> Any:
        """Restores memory, and returns the result."""
        is_replayed = self._skips_all
        self._restore()
        if not isinstance(recorded, _Linked):
            return recorded
        root = [recorded.result]
        if is_replayed:
            root = current()._moved(root)
            self.process.relink(root, recorded.links, given=self._given)
        return root[0]

    @contextlib.contextmanager
    def failing(self) -> Iterator[None]:
        """Restores memory at the call's end, and keeps its error in case the task goes on from it."""
        token = self._began["token"]
        try:
            try:
                yield
            except BaseException:
                self._open.give_up()
                raise
            self._restore()
        except GeneratorExit:
            self._restore(for_reader=True)
            raise
        except asyncio.CancelledError:
            self._restore(for_reader=True)
            self.process.note()
            adapters.note_cancelled_call()
            raise
        except Exception as error:
            self._end_on_thread()
            if error is self._error:
                self._restore()
            if error is self._error or current()._note_if_refusal(error):
                raise
            if self.process.failure is not None:
                current()._note_if_refusal(self.process.failure)
                raise self.process.failure from error
            self.process.note()
            if self._kind != "invoke":
                with contextlib.suppress(UserError):  # a replay then refuses
                    AttemptNotes("graph error", token).write(self._seen)
            adapters.note_failed_call(token, error, is_raised=not isinstance(error, GraphDrained))
            raise

    @_noting_refusal()
    def _restore(self, *, for_reader: bool = False) -> None:
        if self._skips_all:
            self._skips_all = False
            self.process.skip(lambda _: True)
            if self.process.drain_reason is not None and (control := self.how.get("control")):
                control._drain_reason = self.process.drain_reason
        self.process.catch_up(for_reader=for_reader)

    @contextlib.contextmanager
    def reading(self, chunk: Any) -> Iterator[None]:
        """While the caller has it. A change to a repeated item would reach no state or variable."""
        self._restore(for_reader=True)
        self._seen.append(chunk)
        before = View(values := self._copied_values(chunk))
        yield
        if values and any(kind != "hidden" for _, kind, _ in before.changes(View(values))):
            raise self._refusal(
                "the reader of its stream changes a value of a repeated item in place",
                "change a copy, or use update_state",
            )

    def _copied_values(self, chunk: Any) -> list[object]:
        """Those of the state in a repeated item, without the dictionaries that LangGraph puts around."""
        if self._is_new or self._kind != "stream":
            return []
        mode, data = self.how.get("stream_mode") or self._graph.stream_mode, chunk
        if self.how.get("version") == "v2":
            mode, data = chunk["type"], chunk["data"]
        elif isinstance(chunk, tuple) and (isinstance(mode, list) or self.how.get("subgraphs")):
            mode, data = mode if isinstance(mode, str) else chunk[-2], chunk[-1]
        if (journal := self._loops.journal) and not journal.copies.pop(id(data), None):
            return []
        if mode not in ("updates", "values") or not isinstance(data, dict):
            return []
        states = data.values() if mode == "updates" else [data]
        return [one for state in states if isinstance(state, dict) for one in state.values()]

    def chunks_before_end(self) -> list[Any]:
        """Those of a stream that has to fail again, or that the caller has left."""
        if self._error is None:
            left = (
                None if self._is_new else AttemptNotes("graph left", self._began["token"]).latest()
            )
            if left is None and self._was_left:
                left = AttemptNotes("graph closed", self._began["token"]).latest()
            self._was_left |= left is not None
            return list(left or ())
        if (chunks := AttemptNotes("graph error", self._began["token"]).latest()) is None:
            raise self._refusal("its items before its error could not be recorded")
        return list(chunks)

    def finish(self) -> None:
        """The result is recorded. Nobody can continue a thread that the caller did not name."""
        self._end_on_thread()
        if self._thread == self._began["token"]:
            self._saver._delete_thread(self._began["token"])
        elif self._has_items:
            self._saver._delete(self._saver._keys(self._stream_prefix()))

    def _stream_prefix(self) -> str:
        return self._saver._stream_prefix(str(self._thread), self._began["token"])

    @staticmethod
    def _on(thread: str | None) -> RunnableConfig:
        return {"configurable": {"thread_id": thread}}

    def _updates(self) -> int:
        """How many writes commands have left on the newest checkpoint."""
        saved = self._saver._read(self._on(self._thread))
        writes = (saved.pending_writes if saved else None) or ()
        return sum(task == NO_TASK and channel != "__resume__" for task, channel, _ in writes)

    def _updated(self) -> StateSnapshot:
        """The newest state of the graph or subgraph that an update is for."""
        namespace = self.config.get("configurable", {}).get("checkpoint_ns", "")
        place = {"thread_id": self._thread, "checkpoint_ns": namespace}
        return self._graph.get_state({"configurable": place})

    @_noting_refusal()
    def own_update(self) -> StateSnapshot | None:
        """As `own_state`. The checkpoint of a `__copy__` has no token."""
        if self._is_new:
            return None
        state = self._updated()
        if (state.metadata or {}).get(CALL_MARK) == self._began["token"]:
            return state
        if state.config["configurable"].get("checkpoint_id") != self._began.get("newest"):
            raise self._refusal("the thread has moved on since")
        return None

    @_noting_refusal()
    def own_state(self) -> StateSnapshot | None:
        """The thread's state, if an earlier attempt of this call has written a checkpoint."""
        if self._is_new:
            return None
        state = self._graph.get_state(self._on(self._thread), subgraphs=True)
        if (state.metadata or {}).get(CALL_MARK) == self._began["token"]:
            return state
        own = {CALL_MARK: self._began["token"]}
        if list(self._graph.get_state_history(self._on(self._thread), filter=own, limit=1)):
            raise self._refusal("the thread has moved on since")
        return None

    def next_input(self) -> Any:
        """What the graph still has to be given. Raises the error that it has to end with."""
        if self._error is not None:
            raise self._error
        if self._was_left:
            raise self._refusal(
                "an earlier attempt went on before this stream had ended",
                "read the stream to its end or leave its loop before the next call",
            )
        given, state = self._given, self.own_state()
        if not self._is_new and self._travels_with_subgraphs():
            raise self._refusal("it began at a chosen checkpoint, which its subgraphs would lose")
        place, head = self.config["configurable"], self._began.get("head")
        is_at_head = head is not None and place.get("checkpoint_id") in (None, head)
        if state is not None or (head and not self._is_new):
            self._check_resumable()
            if state is not None or is_at_head:
                place.pop("checkpoint_id", None)  # or finished nodes would run again
            elif isinstance(given, Command):
                raise self._refusal("its command went to an older checkpoint")
        if self._has_items:
            self._open_journal(has_checkpoint=state is not None)
        if state is not None:
            return None
        return self._rest_of(given) if isinstance(given, Command) and is_at_head else given

    def _travels_with_subgraphs(self) -> bool:
        """LangGraph keeps the starting point of subgraphs only in memory."""
        place = self.config["configurable"]
        if place.get("checkpoint_id") is None:
            return False
        inner = (
            getattr(one, "checkpointer", 0) for _, one in self._graph.get_subgraphs(recurse=True)
        )
        return bool(place.get("checkpoint_ns")) or any(one is True for one in inner)

    def _open_journal(self, *, has_checkpoint: bool) -> None:
        prefix = self._stream_prefix()
        journal = StreamJournal(self._saver._client, prefix, attempt=current().number)
        is_complete = self._is_new or journal.load(self._saver._items(prefix))
        if not is_complete or (has_checkpoint and not journal.has_records):
            raise self._refusal("some of its earlier items were not recorded")
        self._loops.journal = journal

    def _check_resumable(self) -> None:
        if self._began.get("shapes") not in (None, shapes_of(self._graph)):
            raise self._refusal(
                "its graph has other nodes or edges than in an earlier attempt",
                "get the random values and data from which it is built from a step",
            )
        if name := self._loops.untracked.latest():
            raise self._refusal(f"no checkpoint holds the UntrackedValue {name!r}")
        if self._kind == "events":
            raise self._refusal("no checkpoint holds its earlier events", _EVENTS_HINT)

    def _rest_of(self, command: Command[Any]) -> Command[Any] | None:
        """An answer goes only to the interrupt that it was given for."""
        asked, given = self._began["pending"], command.resume
        if given is not None and not answers.is_by_id(given):
            if len(asked) != 1:
                return command  # LangGraph says what is wrong
            given = {asked[0]: given}
        if self._is_new:
            return dataclasses.replace(command, resume=given)
        if given is not None:
            if not set(given) <= set(asked):
                raise self._refusal("it answers an interrupt that was not pending")
            given = answers.Repeated(given)
            self.config["configurable"][CONFIG_KEY_STRICT_RESUME] = False
        if self._updates() == self._began["updates"] and (command.update or command.goto):
            return dataclasses.replace(command, resume=given)
        return Command(resume=given) if given else None

    def _refusal(self, why: str, remedy: str = "") -> Conflict:
        return Conflict(
            f"a call on the thread {self._thread!r} cannot be resumed: {why}",
            hint=f"{remedy}, and start a new run" if remedy else "start a new run",
            reason="step_not_replayable",
        )


@singleton
def _threads_of(_attempt: str | None) -> dict[str, _Call | None]:
    """Those that it has called a graph on, with an unfinished stream. Each has steps, which are limited."""
    return {}


@singleton
def _savers_of(_attempt: str | None) -> WeakValueDictionary[str, TitanSaver]:
    """The default saver of the last call on each of those threads."""
    return WeakValueDictionary()


def _is_main() -> bool:
    """Whether calls come one after the other. Asynchronous ones begin in other threads."""
    return threading.current_thread() is threading.main_thread()


def _thread(graph: _Graph, config: RunnableConfig | None) -> str | None:
    thread = merge_configs(graph.config, config).get("configurable", {}).get("thread_id")
    return None if thread is None else str(thread)
