"""An event loop for a background thread, also where gevent has turned threads into greenlets.

asyncio keeps its running loop per native thread, which all greenlets share. Request handlers would find
Titan's loop running, and Django then refuses to use its database. So a greenlet that runs such a loop gets
asyncio's thread state to itself, through the trace hook of greenlet and asyncio's functions for loops.
"""

from __future__ import annotations

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Coroutine
from typing import Any, NamedTuple, TypeVar

from titan.common.loaded_modules import loaded_module

T = TypeVar("T")


def new_background_loop() -> asyncio.AbstractEventLoop:
    """A program without greenlets keeps the kind of loop that it has chosen."""
    return BackgroundLoop() if "greenlet" in sys.modules else asyncio.new_event_loop()


def run_in_new_loop(work: Coroutine[Any, Any, T]) -> T:
    """Do what `asyncio.run` does, in a background thread."""
    with asyncio.Runner(loop_factory=new_background_loop) as runner:
        return runner.run(work)


class BackgroundLoop(asyncio.SelectorEventLoop):
    """Only the thread or greenlet that runs it finds it running."""

    def __init__(self) -> None:
        self._own_selector: Any = selectors.DefaultSelector()
        self._select, self._pid = self._own_selector.select, os.getpid()
        super().__init__(self._own_selector)

    def run_forever(self) -> None:
        greenlet = loaded_module("greenlet")
        if greenlet is None or greenlet.getcurrent().parent is None:
            return super().run_forever()
        if not isinstance(tracer := greenlet.gettrace(), _Tracer):
            greenlet.settrace(tracer := _Tracer(tracer))
        self._own_selector.select = self._select_unless_forked
        own = greenlet.getcurrent()
        tracer.put_aside[own] = _exchange(_ThreadState())
        try:
            return super().run_forever()
        finally:
            _exchange(tracer.put_aside.pop(own))

    def _select_unless_forked(self, timeout: float | None = None) -> Any:
        """Unlike a thread, a greenlet survives a fork, and would read from its parent's connections."""
        ready = self._select(timeout)
        if os.getpid() != self._pid:
            threading.Event().wait()
        return ready


class _ThreadState(NamedTuple):
    loop: asyncio.AbstractEventLoop | None = None
    task: asyncio.Task[Any] | None = None
    generator_hooks: tuple[Any, Any] = (None, None)


def _exchange(new: _ThreadState) -> _ThreadState:
    """Install asyncio's state of this native thread, and return the previous one."""
    loop: asyncio.AbstractEventLoop | None = asyncio._get_running_loop()
    task = None if loop is None else asyncio.current_task(loop)
    old = _ThreadState(loop, task, sys.get_asyncgen_hooks())
    if loop is not None and task is not None:
        asyncio._leave_task(loop, task)
    asyncio._set_running_loop(new.loop)
    if new.loop is not None and new.task is not None:
        asyncio._enter_task(new.loop, new.task)
    sys.set_asyncgen_hooks(*new.generator_hooks)
    return old


class _Tracer:
    """Exchanges the state whenever control leaves or enters the greenlet of a loop."""

    def __init__(self, previous: Any) -> None:
        self._previous = previous
        self.put_aside: dict[object, _ThreadState] = {}

    def __call__(self, event: str, origin_and_target: tuple[object, object]) -> None:
        for greenlet in origin_and_target:
            if greenlet in self.put_aside:
                self.put_aside[greenlet] = _exchange(self.put_aside[greenlet])
        if self._previous is not None:
            self._previous(event, origin_and_target)
