"""Threads that a call leaves running. Part of a function's process.

A call waits for them, except for daemons. The cluster would attribute a daemon's work to the next call,
so the process must exit. The idle
helpers of libraries, such as progress monitors and thread pools, are harmless. A call also waits for the
work that it has given to a thread pool, which may be older than the call.
"""

from __future__ import annotations

import functools
import os
import sys
import threading
from contextvars import ContextVar
from types import FrameType
from typing import Any, Final

from titan.common.loaded_modules import loaded_module

_LOOK_S: Final = 0.01
_CLIENTS: Final = "titan-sdk"  # threads of Titan's own clients
_STDLIB: Final = os.path.dirname(os.__file__) + os.sep  # noqa: PTH120 - few imports
_INSTALLED: Final = ("/site-packages/", "/dist-packages/")
_THREADING: Final = _STDLIB + "threading.py"
# Where a thread of the standard library waits for work.
_WAITS: Final = (
    "wait",
    "select",
    "worker",
    "_worker",
    "_recv",
    "_handle_tasks",
    "_handle_results",
    "dequeue",
)


class Started:
    """Notes the work that the current context hands to threads from now on."""

    def __init__(self) -> None:
        self.futures: set[Any] = set()
        self.threads: set[threading.Thread] = set()  # only after `note_threads`
        _STARTED.set(self)
        if pools := loaded_module("concurrent.futures.thread"):  # Otherwise all pools are new.
            _note_futures(pools.ThreadPoolExecutor)

    def join(self, *, module: str, before: set[threading.Thread] | None = None) -> None:
        """Wait for that work, as the interpreter would at its exit. `before`: the threads of others."""
        if self.futures:
            sys.modules["concurrent.futures"].wait(self.futures.copy())
        while before is not None or self.threads:
            others = set(threading.enumerate()) - self.threads if before is None else before
            if not (left := [one for one in _busy(others, module=module) if not one.daemon]):
                return
            left[0].join(_LOOK_S)  # A pool's thread becomes idle without ending.


_STARTED: Final = ContextVar[Started | None]("started", default=None)


@functools.cache
def _note_futures(kind: Any) -> None:
    submit = kind.submit

    @functools.wraps(submit)
    def noting(*args: Any, **kwargs: Any) -> Any:
        future = submit(*args, **kwargs)
        if (started := _STARTED.get()) and not threading.current_thread().daemon:
            started.futures.add(future)
            future.add_done_callback(started.futures.discard)
        return future

    kind.submit = noting


def note_threads(*, module: str) -> None:
    """From now on, note the threads that the task's own code starts. A library's may serve all calls."""
    start, own = threading.Thread.start, (module.partition(".")[0],)

    @functools.wraps(start)
    def noting(thread: threading.Thread) -> None:
        start(thread)
        if (started := _STARTED.get()) and not _is_library(sys._getframe(1).f_globals, own):
            started.threads.add(thread)

    threading.Thread.start = noting  # type: ignore[assignment]


def left_thread(before: set[threading.Thread], *, module: str, is_busy: bool = False) -> str:
    """Returns the name of a new thread that may still act for the call, or "". `module`: the task's.

    `is_busy` passes over the idle threads of a process pool.
    """
    takes_idle = not is_busy and threading.active_count() > 1 and _has_process_pool()
    return next((one.name for one in _busy(before, module=module, takes_idle=takes_idle)), "")


def _busy(
    before: set[threading.Thread], *, module: str, takes_idle: bool = False
) -> list[threading.Thread]:
    if threading.active_count() == 1:
        return []
    new = [one for one in threading.enumerate() if one not in before and one.ident]
    frames = sys._current_frames() if new else {}
    # This frame and the table would form a cycle, which keeps the variables of all threads alive.
    frames.pop(threading.get_ident(), None)
    own = ("titan", module.partition(".")[0])
    return [
        thread
        for thread in new
        if (frame := frames.get(thread.ident or 0)) is not None
        and not (thread.name.startswith(_CLIENTS) or thread is threading.main_thread())
        and (takes_idle or not _is_idle_helper(thread, frame, own=own))
    ]


def _has_process_pool() -> bool:
    """Its workers would keep this call's identity and log, however idle its threads are."""
    multiprocessing = loaded_module("multiprocessing")
    return bool(multiprocessing and multiprocessing.active_children())


def _is_idle_helper(thread: threading.Thread, top: FrameType, *, own: tuple[str, ...]) -> bool:
    stack: list[FrameType] = []
    frame: FrameType | None = top
    while frame is not None:
        stack.append(frame)
        frame = frame.f_back
    if not all(_is_library(one.f_globals, own) for one in (*stack, *_coroutines(stack))):
        return False
    if isinstance(thread, threading.Timer):
        return thread.daemon and _is_library(getattr(thread.function, "__globals__", {}), own)
    is_waiting = top.f_code.co_name in _WAITS and not _is_installed(top.f_code.co_filename)
    if is_waiting and not any(one.f_globals.get("__name__") == "subprocess" for one in stack):
        return True
    return _is_package_daemon(thread, stack)


def _is_package_daemon(thread: threading.Thread, stack: list[FrameType]) -> bool:
    """Python cannot tell a sleep or socket read from work, but such a thread's work is disposable."""
    files = [one.f_code.co_filename for one in stack if one.f_code.co_filename != _THREADING]
    return thread.daemon and bool(files) and _is_installed(files[-1])


def _coroutines(stack: list[FrameType]) -> list[FrameType]:
    """The suspended tasks of an event loop that runs in this stack."""
    asyncio = loaded_module("asyncio")
    for frame in stack:
        if asyncio and frame.f_code.co_name == "run_forever":
            tasks = asyncio.all_tasks(frame.f_locals.get("self") or frame)
            return [one for task in tasks for one in task.get_stack(limit=1)]
    return []


def _is_library(namespace: dict[str, Any], own: tuple[str, ...]) -> bool:
    """Whether code with these globals is neither the task's, even if installed, nor Titan's."""
    file = str(namespace.get("__file__", ""))
    package = str(namespace.get("__name__", "")).partition(".")[0]
    return package not in own and (file.startswith(_STDLIB) or _is_installed(file))


def _is_installed(file: str) -> bool:
    return any(folder in file for folder in _INSTALLED)
