"""Hooks in LangGraph's loop, which make a resumed call behave like one that was never interrupted.

Left to itself, a resumed graph or subgraph counts `recursion_limit` anew, passes the breakpoint that it
had reached, streams nothing of the nodes that it skips, and confuses concurrent calls. Only calls with
`CALL_MARK` are affected.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import sys
import threading
import uuid
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from types import FrameType
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

from langchain_core.runnables.config import get_callback_manager_for_config
from langgraph._internal._constants import (
    CONFIG_KEY_RESUMING,
    CONFIG_KEY_RUNTIME,
    CONFIG_KEY_STREAM,
    CONFIG_KEY_TASK_ID,
    PULL,
)
from langgraph.cache.memory import InMemoryCache
from langgraph.channels import UntrackedValue
from langgraph.config import get_config
from langgraph.errors import GraphBubbleUp, GraphInterrupt
from langgraph.pregel import _loop, _runner
from langgraph.pregel._algo import should_interrupt
from langgraph.pregel._loop import AsyncPregelLoop, PregelLoop, SyncPregelLoop
from langgraph.pregel.protocol import StreamProtocol
from langgraph.types import Send

from titan.common.singletons import singleton
from titan.compat.agents import keep_released_name
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.langgraph import graph_objects, last_output, node_tries, random_ids
from titan.compat.langgraph.counters import COUNTS, counts_of, lost_channel, restore_counts
from titan.compat.langgraph.exact_values import ErrorText
from titan.compat.langgraph.input_digests import digest_of
from titan.compat.langgraph.process_state import Lineage, ProcessState
from titan.compat.langgraph.saver import TitanSaver
from titan.compat.langgraph.stream_journal import Chunk, GraphItems, StreamJournal
from titan.compat.langgraph.task_calls import (
    CALL_NOTE,
    CANCELLED,
    ORDER,
    REFUSED,
    SUBGRAPH,
    SUBGRAPH_MARK,
    TaskCalls,
)
from titan.compat.steps import adapters
from titan.integrations.langgraph.saver import CALL_MARK
from titan.sdk import current

keep_released_name(globals())

FIRST_STEP: Final = "titan_first_step"  # in a checkpoint's metadata
_CALLER: Final = "titan_caller"  # there too: the task that has called the subgraph
_INPUT: Final = "titan_input"  # a digest of that of a subgraph
_STOPS: Final = "titan_stops"  # a breakpoint follows the superstep that wrote it
_SAME_INPUTS: Final = "get times, random values and a model's answers from a @task"
_EMITTER: Final = contextvars.ContextVar[tuple[GraphItems, str] | None]("in a hook", default=None)
_PUSHED: Final = contextvars.ContextVar[tuple[TaskCalls, str] | None]("until chained", default=None)
_ON_CHECKPOINT: Final = contextvars.ContextVar[Callable[[str], object]](
    "before its write", default=bool
)
_calls: WeakValueDictionary[str, Loops] = WeakValueDictionary()  # by token


@singleton
def install() -> None:
    """Raises `AttributeError` if LangGraph has renamed one of the methods."""
    node_tries.install()
    names = "_first", "tick", "accept_push", "put_writes", "after_tick", "_put_checkpoint"
    for name in (*names, "_resume_error_handlers_if_applicable", "_suppress_interrupt"):
        setattr(PregelLoop, name, _hooked(getattr(PregelLoop, name), f"_{name.lstrip('_')}"))
    for kind, name in (SyncPregelLoop, "__exit__"), (AsyncPregelLoop, "__aexit__"):
        setattr(kind, name, _hooked(getattr(kind, name), f"_{name.strip('_')}"))
    setattr(_runner, "chain_future", functools.partial(_in_order, getattr(_runner, "chain_future")))  # noqa: B009, B010
    run, arun = getattr(_runner, "run_with_retry"), getattr(_runner, "arun_with_retry")  # noqa: B009

    def run_with_retry(task: Any, policies: Any, *args: Any, **how: Any) -> Any:
        with _running(task, policies):
            return run(task, policies, *args, **how)

    async def arun_with_retry(task: Any, policies: Any, *args: Any, **how: Any) -> Any:
        with _running(task, policies):
            return await arun(task, policies, *args, **how)

    vars(_runner).update(run_with_retry=run_with_retry, arun_with_retry=arun_with_retry)
    create = getattr(_loop, "create_checkpoint")  # noqa: B009

    def create_checkpoint(*args: Any, **how: Any) -> Any:
        made = create(*args, **how)
        _ON_CHECKPOINT.get()(made["id"])
        return made

    vars(_loop).update(create_checkpoint=create_checkpoint)


def _call_of(loop_or_task: Any) -> Loops | None:
    return _calls.get((loop_or_task.config.get("metadata") or {}).get(CALL_MARK, ""))


@contextlib.contextmanager
def _running(task: Any, policies: Any) -> Iterator[None]:
    if (call := _call_of(task)) is None:
        yield
        return
    # Without IDs: those of a subgraph that has no checkpoints differ between attempts.
    about = task.config["metadata"]
    place = [one.partition(":")[0] for one in about["langgraph_checkpoint_ns"].split("|")]
    with (
        adapters.in_part(repr((place, about["langgraph_step"], task.path))),
        call._process.running(call._lineage(task.id), task.input, is_copy=task.path[0] == PULL),
        call._tries.counted(task, task.retry_policy or policies),
    ):
        yield


def _in_order(chain: Callable[[Any, Any], Any], source: Any, destination: Any) -> Any:
    """Chains the future of the `@task` that was just called to that of its caller, in its turn."""
    if (pushed := _PUSHED.get()) is None:
        return chain(source, destination)
    _PUSHED.set(None)
    (calls, task), loop = pushed, asyncio._get_running_loop()
    if not isinstance(source, asyncio.Future):
        loop = None

    def release() -> None:
        if loop is None or loop is asyncio._get_running_loop():
            chain(source, destination)
        else:
            with contextlib.suppress(RuntimeError):  # the loop has closed
                loop.call_soon_threadsafe(chain, source, destination)

    calls.watch(task, destination)
    calls.order.hold(task, release)
    return destination


def _hooked(usual: Callable[..., Any], hook: str) -> Callable[..., Any]:
    @functools.wraps(usual)
    def method(loop: Any, *args: Any, **how: Any) -> Any:
        if (call := _call_of(loop)) is None:
            return usual(loop, *args, **how)
        return getattr(call, hook)(functools.partial(usual, loop, *args, **how), loop, *args, **how)

    return method


class _Child(NamedTuple):
    """A subgraph among the calls of a task of the loop `parent`."""

    parent: Any
    calls: TaskCalls
    name: str
    error: Exception | None  # that it has to end with

    def store_note(self, position: int) -> None:
        """At once: neither its nodes nor its caller would wait for a write of `parent`."""
        note = self.calls.note(position, self.name)
        self.parent.checkpointer.put_writes(*_as_write(self.parent, note))

    def end(self, error: BaseException | None) -> None:
        """Its caller is about to see that."""
        with self.calls.ending:
            self.calls.end(self.name, error)
            if error is None and self.calls.children > 1:
                self.store_note(ORDER)


def _channels(loop: Any) -> dict[str, Any]:
    """In the same order in every attempt."""
    return dict(sorted(loop.channels.items()))


def _objects_of(loop: Any) -> object:
    """What a subgraph gets from its caller, apart from its input."""
    place = loop.config["configurable"]
    return (
        [one.bound for one in loop.nodes.values()],
        graph_objects.with_totals(loop.manager.handlers),
        {name: one for name, one in place.items() if not name.startswith(("__", "checkpoint_"))},
        getattr(place.get(CONFIG_KEY_RUNTIME), "context", None),
        loop.store,
    )


def _has_outcome(error: BaseException | None) -> bool:
    return isinstance(error, Exception | None) and not isinstance(error, GraphBubbleUp)


class Loops:
    """Those of one call and its subgraphs in this attempt. Each hook gets the usual method as `run`."""

    def __init__(
        self, token: str, *, process: ProcessState, refuse: Callable[..., Exception]
    ) -> None:
        self._token, self._process, self._refuse = token, process, refuse
        self._lineages: dict[Any, dict[str, Lineage]] = {}  # by loop: of `@task`s; "" is its own
        self._lock = threading.RLock()
        self._earlier: dict[Any, list[Any]] = {}  # by running loop: the writes that it has loaded
        self._calls: dict[Any, dict[str, TaskCalls]] = {}  # by loop and caller
        self._as_child: dict[Any, _Child] = {}  # by loop
        self.journal: StreamJournal | None = None  # unless only the last state is returned
        self._stopped: set[Any] = set()  # resumed loops that had reached an `interrupt_after`
        self._begun: set[tuple[str, str | None]] = set()  # namespaces, with their callers
        self._resumed: set[str] = set()  # the checkpoints of earlier attempts that it goes on from
        self._items: dict[Any, GraphItems] = {}  # by loop, while it runs
        self._top: Any = None
        self.untracked = AttemptNotes("graph untracked", token)  # a written channel that is lost
        self._has_untracked = False
        self._tries = node_tries.NodeTries(token)
        _calls[token] = self

    def _first(self, run: Callable[[], Any], loop: Any, **_: Any) -> Any:
        self._start_or_resume(loop)
        self._restore_errors(loop)
        with self._lock:
            self._earlier[loop], self._calls[loop] = list(loop.checkpoint_pending_writes), {}
            place = loop.config["configurable"]
            above = self._lineage(place.get(CONFIG_KEY_TASK_ID, ""))
            self._lineages[loop] = {"": (*above, place.get("checkpoint_ns", ""))}
        self._begin_as_child(loop)
        if above:
            self._process.add_scope(self._lineages[loop][""], _objects_of(loop))
        self._skip_supersteps(loop)
        if (id_ := loop.checkpoint["id"]) in self._resumed:
            self._relink(loop, id_, _channels(loop), given=self._given_to(loop))
            run = functools.partial(last_output.emit_again, run, loop, refuse=self._fail)
            run = functools.partial(self._keep_breakpoints, run, loop)
        if loop.checkpointer is None:  # LangGraph would wait for a checkpoint that it never writes
            is_async = isinstance(loop, AsyncPregelLoop)
            loop._put_checkpoint_fut = asyncio.Future() if is_async else concurrent.futures.Future()
            loop._put_checkpoint_fut.set_result(None)
        is_top, self._top = self._top is None, self._top or loop
        if self.journal is None:
            return run()
        if loop.is_nested and current().number > 1:
            _mark_messages_seen(loop)
        step = loop.step
        with self.journal.lock:
            parent = self._owner(place.get(CONFIG_KEY_TASK_ID, ""))
            if is_top:
                self._tap(loop, self.journal)
            if is_top or parent is not None:
                namespace = place.get("checkpoint_ns", "")
                self._items[loop] = GraphItems(self.journal, namespace, parent)
        with self._emitting(loop) as items:
            if items is None:
                return run()
            with items.muted(items.resume(step, loop.checkpoint_pending_writes)):
                result = run()
            if loop.step != step:
                items.end_superstep(step)
            return result

    def _fail(self, why: str) -> Exception:
        self._process.failure = self._refuse(why)
        return self._process.failure

    def _keep_breakpoints(self, resume: Callable[[], Any], loop: Any) -> Any:
        """Resuming marks its state as seen at a breakpoint."""
        seen = dict(loop.checkpoint["versions_seen"].get("__interrupt__", ()))
        result = resume()
        loop.checkpoint["versions_seen"]["__interrupt__"] = seen
        if loop.checkpoint_metadata.get(_STOPS):
            self._stopped.add(loop)
        return result

    def _lineage(self, task: str) -> Lineage:
        with self._lock:
            for loop, known in reversed(self._lineages.items()):
                if task in getattr(loop, "tasks", ()):
                    return known.get(task) or (*known[""], loop.step, task)
        return (task,) if task else ()

    def _skip_supersteps(self, loop: Any) -> None:
        """Those before its checkpoint, or all of a subgraph that keeps its error."""
        own, child = self._lineages[loop][""], self._as_child.get(loop)
        has_failed = child is not None and child.error is not None
        self._process.skip(
            lambda one: one[: len(own)] == own and (has_failed or one[len(own)] < loop.step)
        )
        self._process.catch_up(for_reader=not loop.is_nested)

    def _skip_tasks(self, loop: Any, tasks: Iterable[Any], *, has_caller: bool) -> None:
        """Without a caller, the reader of the stream gets the earlier items first."""
        for task in [one for one in tasks if one.writes]:
            self._process.skip_task(self._lineage(task.id), task.input)
            self._relink(loop, task.id, task.writes, given=task.input)
        self._process.catch_up(for_reader=not has_caller)

    def _start_or_resume(self, loop: Any) -> None:
        """LangGraph tells all subgraphs of a resumed superstep to resume. One that has its own memory
        would then ignore its input, and return the result of its last call.

        A subgraph that is resumed within an attempt, by a node's `RetryPolicy`, counts its steps anew.
        """
        saved, place, first = loop.checkpoint_metadata, loop.config["configurable"], loop.step
        namespace, caller = place.get("checkpoint_ns", ""), place.get(CONFIG_KEY_TASK_ID)
        is_own = saved.get(CALL_MARK) == loop.config["metadata"][CALL_MARK]
        is_own = is_own and saved.get(_CALLER) == caller
        if not is_own and not self._resumed.isdisjoint(place.get("checkpoint_map", {}).values()):
            place = {key: one for key, one in place.items() if key != CONFIG_KEY_RESUMING}
            loop.config = {**loop.config, "configurable": place}
        may_resume = not loop.is_nested or place.get(CONFIG_KEY_RESUMING)
        if (namespace, caller) not in self._begun and may_resume and is_own:
            first = saved.get(FIRST_STEP, first)
            if saved.get("source") != "fork":
                self._resumed.add(loop.checkpoint["id"])
            if loop.is_nested and _is_streamed():
                self._process.failure = self._refuse(
                    "a node reads a subgraph's stream, whose earlier items it would miss",
                    "invoke the subgraph, and stream the outer graph with subgraphs=True",
                )
                raise self._process.failure
            self._process.check_listeners(loop.manager.handlers)
            restore_counts(loop.channels, saved.get(COUNTS, "{}"))
        else:
            saved = {}
        self._begun.add((namespace, caller))
        loop.stop -= loop.step - first
        _mark(loop, {FIRST_STEP: first, last_output.MARK: saved.get(last_output.MARK, "")})
        if caller:
            _mark(loop, {_CALLER: caller, _INPUT: self._input_of(loop, saved.get(_INPUT))})
        if loop._has_untracked_channels and not lost_channel(loop.specs):
            loop._has_untracked_channels = False  # so that the writes of its nodes are stored
            _mark(loop, {COUNTS: "{}"})

    def _input_of(self, loop: Any, earlier: str | None) -> str:
        """Subgraphs that one node calls are told apart by their order alone."""
        digest = digest_of(loop.input)
        if earlier and earlier.lstrip("+") != digest:  # older checkpoints mark concurrent ones
            self._process.failure = self._refuse(
                "a node calls its subgraphs with other inputs, or in another order",
                f"{_SAME_INPUTS}, call concurrent subgraphs each in one",
            )
            raise self._process.failure
        return digest

    def _begin_as_child(self, loop: Any) -> None:
        """A subgraph begins with a note only if its caller has gone on from an error."""
        place = loop.config["configurable"]
        caller, name = place.get(CONFIG_KEY_TASK_ID), SUBGRAPH_MARK + place.get("checkpoint_ns", "")
        with self._lock:
            above = (one for one in reversed(self._calls) if caller in getattr(one, "tasks", ()))
            if (parent := next(above, None)) is None or parent.checkpointer is None:
                return
            calls = self._calls_of(parent, caller)
            calls.children += 1
        self._as_child[loop] = _Child(parent, calls, name, self._error_of(calls.kept_error(name)))
        if calls.has_new_error:
            self._as_child[loop].store_note(SUBGRAPH)

    def _exit(self, run: Callable[[], Any], loop: Any, *raised: Any) -> Any:
        """A subgraph returns in its turn, for which `TaskOrder` has a deadline."""
        child, error = self._as_child.pop(loop, None), raised[1]
        try:
            return run()
        finally:
            self._forget_items(loop)
            if child and _has_outcome(error):
                child.calls.order.hold(child.name, (turn := threading.Event()).set)
                turn.wait()
                child.end(error)

    async def _aexit(self, run: Callable[[], Any], loop: Any, *raised: Any) -> Any:
        if (child := self._as_child.pop(loop, None)) is None:
            try:
                return await run()
            finally:
                self._forget_items(loop)
        error, turn = raised[1], concurrent.futures.Future[None]()
        turn.set_running_or_notify_cancel()  # so it can get its result after a cancellation
        try:
            result = await run()
            if _has_outcome(error):
                child.calls.order.hold(child.name, lambda: turn.set_result(None))
                await asyncio.wrap_future(turn)
            return result
        except BaseException as other:
            error = other
            raise
        finally:
            self._forget_items(loop)
            if isinstance(error, asyncio.CancelledError):
                child.calls.end(child.name, CANCELLED)
            elif _has_outcome(error):
                child.end(error)

    def _calls_of(self, loop: Any, caller: str) -> TaskCalls:
        if caller not in self._calls[loop]:
            earlier = () if loop.is_replaying else self._earlier[loop]
            self._calls[loop][caller] = TaskCalls(caller, earlier, token=self._token)
        return self._calls[loop][caller]

    def _error_of(self, stored: str | None) -> Exception | None:
        if stored == CANCELLED:  # its caller gets this unless it cancels it again
            return self._refuse(
                "a @task or subgraph that an earlier attempt has cancelled is awaited"
            )
        error = ErrorText.error_of(stored)
        if stored is not None and error is None:
            raise self._refuse(f"an earlier attempt had got {stored}, which could not be recorded")
        return error

    def _restore_errors(self, loop: Any) -> None:
        """An error handler would get the text of its node's error."""
        writes = loop.checkpoint_pending_writes
        handled = {task for task, channel, _ in writes if channel == "__error_source_node__"}
        for at, (task, channel, text) in enumerate(writes):
            if channel == "__error__" and task in handled:
                writes[at] = task, channel, self._error_of(text)

    def _resume_error_handlers_if_applicable(self, run: Callable[[], None], loop: Any) -> None:
        """LangGraph would also run those that have finished."""
        before = set(loop.tasks)
        run()
        handlers = {id_: task for id_, task in loop.tasks.items() if id_ not in before}
        loop._reapply_writes_to_succeeded_nodes(handlers)

    def _put_checkpoint(self, run: Callable[[], None], loop: Any, metadata: Any) -> None:
        _mark(loop, {last_output.MARK: last_output.next_mark(loop, source=metadata.get("source"))})
        if COUNTS in loop.checkpoint_config.get("metadata", ()):
            _mark(loop, {COUNTS: counts_of(loop.channels)})
        if loop.interrupt_after:
            tasks = getattr(loop, "tasks", {}).values()
            stops = should_interrupt(loop.checkpoint, loop.interrupt_after, tasks)
            _mark(loop, {_STOPS: bool(stops)})
        token = _ON_CHECKPOINT.set(functools.partial(self._note_checkpoint, loop))
        try:
            run()
        finally:
            _ON_CHECKPOINT.reset(token)

    def _note_checkpoint(self, loop: Any, id_: str) -> None:
        """Its ID is drawn from the global generator, which the program may have seeded."""
        drawn = b""
        if self._process.stores_generators and loop is self._top:
            drawn = self._process.generators()
        else:
            self._process.note_generators((*self._lineages[loop][""], loop.step, "checkpoint"))
        self._note_links(loop, id_, _channels(loop), given=self._given_to(loop), drawn=drawn)

    def _given_to(self, loop: Any) -> object:
        return loop.input if loop.is_nested else self._process.input

    def _links_of(self, loop: Any) -> dict[str, tuple[str, bytes, bytes]]:
        saver = loop.checkpointer
        return saver.links.get(self._token, {}) if isinstance(saver, TitanSaver) else {}

    def _note_links(
        self, loop: Any, id_: str, root: object, *, given: object, drawn: bytes = b""
    ) -> None:
        if (links := self._process.links_in(root, given=given)) or drawn:
            self._links_of(loop)[id_] = self._token, links, drawn

    def _relink(self, loop: Any, id_: str, root: object, *, given: object) -> None:
        """What an earlier call has stored is a copy in an undisturbed run too."""
        _, links, drawn = self._links_of(loop).pop(id_, ("", b"", b""))
        if drawn:
            self._process.restore_generators(drawn)
        if links:
            self._process.relink(root, links, given=given)

    def _tick(self, run: Callable[[], bool], loop: Any) -> bool:
        if loop in self._as_child and (error := self._as_child[loop].error) is not None:
            raise error
        if self._process.drain_reason is not None:
            loop.control._drain_reason = self._process.drain_reason
        goes_on = self._prepare(run, loop)
        self._skip_tasks(loop, loop.tasks.values(), has_caller=loop.is_nested)
        return goes_on

    def _prepare(self, run: Callable[[], bool], loop: Any) -> bool:
        with self._emitting(loop) as items:
            if loop in self._stopped:
                loop._prepare_tasks_and_emit_checkpoint()
                loop.status = "interrupt_after"
                raise GraphInterrupt
            if items is None:
                return run()
            if loop is self._top and CONFIG_KEY_STREAM in loop.config["configurable"]:
                loop.config["configurable"][CONFIG_KEY_STREAM] = loop.stream  # for subgraphs
            usual = loop.output_writes

            def output_writes(task: str, *args: Any, **how: Any) -> None:
                if not items.has_record(task):
                    usual(task, *args, **how)

            loop.output_writes = output_writes
            try:
                goes_on = run()
            finally:
                del loop.output_writes
            items.reach(id_ for id_, task in loop.tasks.items() if task.writes)
            return goes_on

    def _accept_push(self, run: Any, loop: Any, caller: Any, wanted: int, call: Any = None) -> Any:
        self._process.note_call()
        if pushed := self._push(run, loop, caller, wanted, call):
            self._lineages[loop][pushed.id] = (*self._lineage(caller.id), pushed.id)
            if call is not None:
                handlers = get_callback_manager_for_config({"callbacks": call.callbacks}).handlers
                own = call.func, graph_objects.with_totals(handlers)
                self._process.add_scope(self._lineages[loop][pushed.id], own)
            self._skip_tasks(loop, [pushed], has_caller=True)
        return pushed

    def _push(self, run: Any, loop: Any, caller: Any, wanted: int, call: Any) -> Any:
        if call is None or loop.checkpointer is None:
            return run()
        known = {"name": getattr(call.func, "__name__", ""), "digest": digest_of(call.input)}
        with self._emitting(loop, caller.id) as items, self._lock:
            calls = self._calls_of(loop, caller.id)
            position = calls.position_of(wanted, **known)
            if calls.refused:
                self._process.failure = self._other_arguments(calls.refused)
                raise self._process.failure
            if not (pushed := run.func(loop, caller, position, call)):
                return pushed
            error = None if pushed.writes else self._error_of(calls.kept_error(pushed.id))
            if error is not None:
                pushed.writes.append(("__error__", error))
            elif not pushed.writes:
                _store_note(loop, calls.note(position, pushed.id, **known))
            _PUSHED.set((calls, pushed.id))
            if items is not None:
                items.note_call(pushed.id, caller=caller.id)
                items.reach([pushed.id] if pushed.writes else ())
                if error is not None and items.has_record(pushed.id):
                    items.repeat_task(pushed.id)
            return pushed

    def _end_task(self, loop: Any, task: str, writes: Any) -> None:
        channels = {channel for channel, _ in writes}
        with self._lock:
            own = self._calls.get(loop, {}).pop(task, None)
        if own is None:
            return
        own.order.free()
        if channels.isdisjoint(("__error__", "__interrupt__")) and (name := own.left_out()):
            _store_note(loop, own.note(REFUSED, name=name))
            self._process.failure = self._other_arguments(name)

    def _other_arguments(self, name: str) -> Exception:
        why = f"the @task {name} is called with other arguments than before"
        return self._refuse(why, _SAME_INPUTS)

    def _put_writes(
        self, run: Callable[[], None], loop: Any, task: str, writes: Any, *, cached: bool = False
    ) -> None:
        if loop._has_untracked_channels and not self._has_untracked:
            self._note_untracked(loop.specs, writes)
        known = getattr(loop, "tasks", {}).get(task)
        if known is None:  # of a command
            return run()
        random_ids.record([*writes])
        self._end_task(loop, task, writes)
        if self._process.failure is not None:
            return None
        if cached:  # perhaps by an earlier attempt of this very task
            self._skip_tasks(loop, [known], has_caller=True)
        else:
            self._note_links(loop, task, [*writes], given=known.input)
        with self._emitting(loop, task) as items:
            if not cached:
                _cache_now(loop.cache, known, writes)
            if items is None:
                return run()
            items.catch_up()
            if is_repeated := cached and items.has_record(task):
                items.repeat_task(task)
            with items.muted(is_repeated):
                run()
            return items.end_task(loop.step, task)

    def _note_untracked(self, channels: Any, writes: Any) -> None:
        """Many graphs declare such a channel and never use it. A stored `Send` lacks those keys too."""
        sent = (one.arg for _, one in writes if isinstance(one, Send) and isinstance(one.arg, dict))
        written = [name for name, _ in writes] + [name for one in sent for name in one]
        names = (name for name in written if isinstance(channels.get(name), UntrackedValue))
        if name := next(names, ""):
            self.untracked.write(name)
            self._has_untracked = True

    def _after_tick(self, run: Callable[[], None], loop: Any) -> None:
        if self._process.failure is not None:
            raise self._process.failure
        self._earlier[loop], self._calls[loop] = [], {}
        self._lineages[loop] = {"": (own := self._lineages[loop][""])}
        self._process.forget((*own, loop.step))
        with self._emitting(loop) as items:
            if items is None:
                return run()
            items.catch_up()
            step = loop.step
            try:
                return run()
            finally:  # a breakpoint raises after the checkpoint
                if loop.step != step:
                    items.end_superstep(step)

    def _suppress_interrupt(self, run: Callable[[], Any], loop: Any, *_: Any) -> Any:
        with self._lock:
            if self._calls.pop(loop, None) is not None:
                del self._earlier[loop], self._lineages[loop]
        with self._emitting(loop):
            return run()

    def _forget_items(self, loop: Any) -> None:
        """Only after its exit: nodes still finish when the reader has closed the stream."""
        with self._emitting(loop):
            self._items.pop(loop, None)

    @contextlib.contextmanager
    def _emitting(self, loop: Any, task: str = "") -> Iterator[GraphItems | None]:
        """Writes that the loop submits meanwhile wait for the journal's lock, and so for their record."""
        if (items := self._items.get(loop)) is None:
            yield None
            return
        token = _EMITTER.set((items, task))
        try:
            with items.journal.lock:
                yield items
        finally:
            _EMITTER.reset(token)

    def _owner(self, task: str) -> tuple[GraphItems, str] | None:
        loops = reversed(self._items.items())
        return next(((its, task) for one, its in loops if task in getattr(one, "tasks", ())), None)

    def _tap(self, loop: Any, journal: StreamJournal) -> None:
        """Leads everything that adds to the call's stream through the journal."""
        put = loop.stream.__call__
        put = _from_any_thread(put) if isinstance(loop, AsyncPregelLoop) else put
        handlers = [one for one in loop.manager.inheritable_handlers if hasattr(one, "parent_ns")]

        def deliver(chunk: Chunk, is_repeated: bool) -> None:
            if is_repeated and chunk[1] == "messages":  # a node may return it again
                for one in handlers:
                    if hasattr(one, "seen"):
                        one.seen.add(_message_id(chunk[2][0]))
            put(chunk)

        def of_loop(chunk: Chunk) -> None:
            emit(chunk, _EMITTER.get())

        def of_node(chunk: Chunk) -> None:
            with journal.lock:
                emit(chunk, next(filter(None, map(self._owner, _tasks_of(chunk))), None))

        def emit(chunk: Chunk, owner: tuple[GraphItems, str] | None) -> None:
            with journal.lock:
                if owner is not None:
                    owner[0].add(chunk, owner[1])
                else:
                    journal.note_unrecorded()
                    put(chunk)

        def write(data: Any) -> None:
            namespace = get_config()["configurable"]["checkpoint_ns"]
            of_node((tuple(namespace.split("|")[:-1]), "custom", data))

        journal.deliver, loop.stream = deliver, StreamProtocol(of_loop, loop.stream.modes)
        for one in handlers:
            one.stream = of_node
        if "custom" in loop.stream.modes:
            place = loop.config["configurable"]
            place[CONFIG_KEY_RUNTIME] = place[CONFIG_KEY_RUNTIME].override(stream_writer=write)


def _mark_messages_seen(loop: Any) -> None:
    """As a skipped node's start would have, so that the subgraph's result does not stream them again."""
    values = [one.get() for one in loop.channels.values() if one.is_available()]
    for handler in loop.manager.inheritable_handlers:
        if hasattr(handler, "seen") and getattr(handler, "subgraphs", False):
            for one in values:
                handler._see(one if isinstance(one, list | tuple) else [one])


def _message_id(item: Any) -> str | None:
    """Of a message, a token, or the event that starts a message in `stream_events`."""
    if isinstance(item, dict):
        return item.get("id") or item.get("message_id")
    return getattr(item, "id", None)


def _is_streamed() -> bool:
    """Whether the code that starts a loop wants more than its last state. The loop cannot tell."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_code.co_qualname not in ("Pregel.stream", "Pregel.astream"):
        frame = frame.f_back
    if (reader := frame and frame.f_back) is None:
        return True
    is_invoke = reader.f_code.co_qualname in ("Pregel.invoke", "Pregel.ainvoke")
    return not is_invoke or reader.f_locals.get("stream_mode") != "values"


def _mark(loop: Any, marks: dict[str, Any]) -> None:
    """Adds to the metadata of its next checkpoints."""
    metadata = {**loop.checkpoint_config.get("metadata", {}), **marks}
    loop.checkpoint_config = {**loop.checkpoint_config, "metadata": metadata}


def _store_note(loop: Any, note: list[Any]) -> None:
    """Nodes and tasks begin after all earlier writes of their graph."""
    loop.submit(loop.checkpointer_put_writes, *_as_write(loop, note))


def _as_write(loop: Any, note: list[Any]) -> tuple[Any, ...]:
    """The arguments of `put_writes`, for a task that does not exist."""
    place = {**loop.checkpoint_config["configurable"], "checkpoint_id": loop.checkpoint["id"]}
    place["checkpoint_ns"] = loop.config["configurable"].get("checkpoint_ns", "")
    return {"configurable": place}, [(CALL_NOTE, note)], str(uuid.uuid4())


def _tasks_of(chunk: Chunk) -> Iterator[str]:
    """The IDs of the tasks in which an item is emitted, the innermost first."""
    if chunk[1] == "messages":
        namespace = chunk[2][1].get("langgraph_checkpoint_ns", "")
        yield from (part.rpartition(":")[2] for part in reversed(namespace.split("|")))
    with contextlib.suppress(RuntimeError):  # a thread without the node's context
        yield get_config()["configurable"].get(CONFIG_KEY_TASK_ID, "")


def _from_any_thread(put: Callable[[Chunk], None]) -> Callable[[Chunk], None]:
    """For the queue of the running event loop. Keeps the order of the items."""
    loop, waiting = asyncio.get_running_loop(), deque[Chunk]()

    def drain() -> None:
        while waiting:
            put(waiting.popleft())

    def add(chunk: Chunk) -> None:
        waiting.append(chunk)
        if asyncio._get_running_loop() is loop:
            drain()
        else:
            loop.call_soon_threadsafe(drain)

    return add


def _cache_now(cache: object, task: Any, writes: Any) -> None:
    """LangGraph would do it in the background, too late to be recorded before the task's writes."""
    has_result = writes and not any(one in ("__interrupt__", "__error__") for one, _ in writes)
    if isinstance(cache, InMemoryCache) and task.cache_key is not None and has_result:
        cache.set({(task.cache_key.ns, task.cache_key.key): (task.writes, task.cache_key.ttl)})
