"""Which call the running code works for. Threads inherit no context, so their starts are wrapped."""

from __future__ import annotations

import contextlib
import functools
import threading
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any, Final

from titan.compat.steps.recorder import Call

_CALL: Final = ContextVar[Call | None]("the call that this code is in")
_STARTERS: Final = weakref.WeakKeyDictionary[threading.Thread, Call | None]()


def call_here() -> Call | None:
    """It may have ended since."""
    return _CALL.get(_STARTERS.get(threading.current_thread()))


@contextlib.contextmanager
def inside(call: Call | None) -> Iterator[None]:
    """Around its code."""
    token = _CALL.set(call)
    try:
        yield
    finally:
        _CALL.reset(token)


def install() -> None:
    """Call it once."""
    start = threading.Thread.start
    submit: Callable[..., Any] = ThreadPoolExecutor.submit

    @functools.wraps(start)
    def start_inside(thread: threading.Thread) -> None:
        _STARTERS[thread] = call_here()
        start(thread)

    @functools.wraps(submit)
    def submit_inside(pool: Any, work: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        call = call_here()

        def run() -> Any:
            with inside(call):
                return work(*args, **kwargs)

        with inside(None):  # the pool's threads outlast the call
            is_local = call is not None and type(pool).__name__ != "InterpreterPoolExecutor"
            return submit(pool, run) if is_local else submit(pool, work, *args, **kwargs)

    setattr(threading.Thread, "start", start_inside)  # noqa: B010
    setattr(ThreadPoolExecutor, "submit", submit_inside)  # noqa: B010
