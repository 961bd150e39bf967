"""The executors of durable calls: a node begins, and a stream yields, only when earlier results are stored.

LangGraph queues checkpoint writes behind the nodes that wait for a place, so a crash in a wide fan-out
would lose every finished node. It has no setting for that. `install` therefore replaces the two names
through which each graph and subgraph makes its executor. Other calls still get the usual ones.

It also holds back the result of a `@task` until that is stored.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import functools
import os
import threading
import time
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary, WeakValueDictionary

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import run_in_executor
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.pregel import _loop, _runner
from langgraph.pregel._executor import AsyncBackgroundExecutor, BackgroundExecutor
from langgraph.types import PregelExecutableTask

from titan.common.singletons import singleton
from titan.errors import TimedOut
from titan.integrations.langgraph.saver import CALL_MARK
from titan.limits import RECORDS_AT_ONCE, SAVER_WRITES_WAIT_S


@singleton
def install() -> None:
    """Takes effect for calls with `CALL_MARK`, which subgraphs inherit."""
    for name, own in ("BackgroundExecutor", _Threads), ("AsyncBackgroundExecutor", _Tasks):
        setattr(_loop, name, functools.partial(_executor, own, getattr(_loop, name)))
    chain = getattr(_runner, "chain_future")  # noqa: B009

    def chain_future(source: Any, destination: Any) -> Any:
        stored = _when_stored.pop(source, None)
        return chain(source if stored is None else stored(source), destination)

    def on_done(
        futures: Any, task: Any, future: Any, usual: Any = _runner.FuturesDict.on_done
    ) -> None:
        try:
            usual(futures, task, future)
        finally:
            if (is_committed := _failing.pop(id(task), None)) is not None:
                is_committed.set()

    setattr(_runner.FuturesDict, "on_done", on_done)  # noqa: B010
    setattr(_runner, "chain_future", chain_future)  # noqa: B010


def _executor(own: Callable[..., Any], usual: Callable[..., Any], config: RunnableConfig) -> Any:
    return (own if CALL_MARK in (config.get("metadata") or ()) else usual)(config)


class Writes:
    """The writes of one call and its subgraphs that are under way, in any thread or event loop."""

    def __init__(self, token: str) -> None:
        self._unstored: set[threading.Event] = set()
        self._error: BaseException | None = None
        self._lock = threading.Lock()
        _writes[token] = self

    def add(self, future: concurrent.futures.Future[Any] | asyncio.Future[Any]) -> None:
        """Follows a write until it ends."""
        ended = threading.Event()

        def end(_future: object) -> None:
            with self._lock:
                self._error = self._error or (None if future.cancelled() else future.exception())
                self._unstored.discard(ended)
            ended.set()

        with self._lock:
            self._unstored.add(ended)
        future.add_done_callback(end)

    @property
    def is_idle(self) -> bool:
        """Whether `wait` would return at once."""
        return not self._unstored and self._error is None

    def wait(self) -> None:
        """Blocks until those begun so far are stored. Raises the error of one that has failed.

        An event loop may have to finish them, so it must call this in another thread.
        """
        with self._lock:
            earlier = list(self._unstored)
        deadline = time.monotonic() + SAVER_WRITES_WAIT_S
        if not all(ended.wait(deadline - time.monotonic()) for ended in earlier):
            raise TimedOut(f"a checkpoint was not stored within {SAVER_WRITES_WAIT_S:g} seconds")
        if self._error is not None:
            raise self._error


_writes: WeakValueDictionary[str, Writes] = WeakValueDictionary()  # by the call's token


# For the future of a `@task`: what makes one that ends when its result is stored.
_when_stored: WeakKeyDictionary[Any, Callable[[Any], Any]] = WeakKeyDictionary()
# By the `id` of a node that has raised, until its error is submitted. LangGraph wakes its loop before that.
_failing: WeakValueDictionary[int, threading.Event] = WeakValueDictionary()


def _writes_of(config: RunnableConfig) -> Writes:
    token = config["metadata"][CALL_MARK]
    return _writes.get(token) or Writes(token)


def _is_node(args: tuple[Any, ...]) -> bool:
    return bool(args) and isinstance(args[0], PregelExecutableTask)


def _is_task(args: tuple[Any, ...]) -> bool:
    """Of the functional API."""
    return _is_node(args) and args[0].path[-1] is True


def _is_write(work: Callable[..., Any]) -> bool:
    """Of a node's result, or of a checkpoint. The loop submits only methods of the saver and of itself."""
    return isinstance(getattr(work, "__self__", None), BaseCheckpointSaver | _loop.PregelLoop)


class _Threads(contextlib.ExitStack):
    """LangGraph submits a node's result before the node's thread takes other work."""

    def __init__(self, config: RunnableConfig) -> None:
        super().__init__()
        self._write: Any = self.enter_context(
            BackgroundExecutor({"max_concurrency": RECORDS_AT_ONCE})
        )
        self._run: Any = self.enter_context(BackgroundExecutor(config))
        self._unstored: set[concurrent.futures.Future[Any]] = set()
        self._lock = threading.Lock()
        self._failures: list[threading.Event] = []
        self._of_call = _writes_of(config)

    def __enter__(self) -> Any:
        return self._submit

    def _submit(self, work: Callable[..., Any], /, *args: Any, **how: Any) -> Any:
        if _is_task(args):
            return self._submit_task(work, *args, **how)
        if _is_node(args):
            return self._run(self._after_failures, work, *args, **how)
        if not _is_write(work):
            return self._run(work, *args, **how)
        future = self._write(work, *args, **how)
        with self._lock:
            self._unstored.add(future)
        future.add_done_callback(self._forget)
        self._of_call.add(future)
        return future

    def _submit_task(self, work: Callable[..., Any], /, *args: Any, **how: Any) -> Any:
        """Its callbacks must all run in its own thread, where the one that stores its result is first."""
        is_chained = threading.Event()

        def run(*args: Any, **kwargs: Any) -> Any:
            is_chained.wait(SAVER_WRITES_WAIT_S)
            return self._after_writes(work, *args, **kwargs)

        def stored(source: Any) -> Any:
            source.add_done_callback(lambda _: self._after_writes(bool))
            is_chained.set()
            return source

        _when_stored[future := self._run(run, *args, **how)] = stored
        return future

    def _after_failures(self, node: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """It may be the error handler of another, which a retry must not run again."""
        with self._lock:
            self._failures = earlier = [one for one in self._failures if not one.is_set()]
        for one in earlier:
            one.wait(SAVER_WRITES_WAIT_S)
        try:
            return self._after_writes(node, *args, **kwargs)
        except Exception:
            with self._lock:
                self._failures = [
                    *self._failures,
                    _failing.setdefault(id(args[0]), threading.Event()),
                ]
            raise

    def _forget(self, future: concurrent.futures.Future[Any]) -> None:
        with self._lock:
            self._unstored.discard(future)

    def _after_writes(self, node: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        with self._lock:
            earlier = list(self._unstored)
        concurrent.futures.wait(earlier)
        return node(*args, **kwargs)


class _Tasks(contextlib.AsyncExitStack):
    """Synchronous nodes wait for a thread here, since the loop's executor would start them at any time."""

    def __init__(self, config: RunnableConfig) -> None:
        super().__init__()
        self._writes: Any = AsyncBackgroundExecutor({})
        self._nodes: Any = AsyncBackgroundExecutor(config)
        self._unstored: set[asyncio.Future[Any]] = set()
        self._threads = asyncio.Semaphore(_default_threads())
        self._of_call = _writes_of(config)

    async def __aenter__(self) -> Any:
        await self.enter_async_context(self._writes)
        await self.enter_async_context(self._nodes)
        return self._submit

    def _submit(self, work: Callable[..., Any], /, *args: Any, **how: Any) -> Any:
        if _is_node(args):
            future = self._nodes.submit(self._after_writes, work, *args, **how)
            if _is_task(args):
                _when_stored[future] = lambda source: asyncio.ensure_future(self._stored(source))
            return future
        if not _is_write(work):
            return self._nodes.submit(work, *args, **how)
        future = self._writes.submit(work, *args, **how)
        self._unstored.add(future)
        future.add_done_callback(self._unstored.discard)
        self._of_call.add(future)
        return future

    async def _stored(self, task: asyncio.Future[Any]) -> Any:
        with contextlib.suppress(Exception):  # an error is stored too
            await task
        await asyncio.sleep(0)  # its callback submits the result
        if self._unstored:
            await asyncio.wait(list(self._unstored))
        return task.result()

    async def _after_writes(self, node: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        async with self._threads if _needs_thread(args[0]) else contextlib.nullcontext():
            await asyncio.sleep(0)  # the node that has freed this place submits its result
            if self._unstored:
                await asyncio.wait(list(self._unstored))
            return await node(*args, **kwargs)


def _needs_thread(task: PregelExecutableTask) -> bool:
    first = getattr(task.proc, "steps", [task.proc])[0]
    return getattr(getattr(first, "afunc", None), "func", None) is run_in_executor


def _default_threads() -> int:
    """The size of the running loop's executor."""
    pool = getattr(asyncio.get_running_loop(), "_default_executor", None)
    return getattr(pool, "_max_workers", min(32, (os.cpu_count() or 1) + 4))
