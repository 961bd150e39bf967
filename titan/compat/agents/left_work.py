"""Work that a node or tool hands to a thread, executor, asyncio task or program, and does not wait for.

A retry that skips the call starts no such work. That is right only if the work has *settled*: it has ended
without a change to memory or the job's files since the call returned. The threads and tasks that libraries
start for themselves, as for a pool of connections, do not count.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import gc
import itertools
import os
import queue
import subprocess
import sys
import threading
import uuid
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from multiprocessing.process import BaseProcess
from types import FrameType, FunctionType
from typing import Any, Final, NamedTuple

from titan.common.singletons import singleton
from titan.compat.agents import keep_released_name, left_programs
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.agents.object_changes import View, is_library
from titan.compat.steps import adapters
from titan.errors import UserError
from titan.limits import LEFT_WORK_MAX
from titan.sdk import current

keep_released_name(globals())

HINT: Final = "wait for that work before returning, or start it outside the agent"
_PASSING: Final = (
    *(__name__, "titan.compat.steps.threads", "langchain_core.runnables.config"),
    *("asyncio.", "concurrent.futures."),
)
_LOOPS: Final = ("asyncio.events", "asyncio.runners")  # their callers have only started the loop
_AWAITING: Final = ("titan", "langgraph", "langchain_core", "langsmith", "anyio", "asyncio")
_WRITES: Final = ("open", "os.mkdir", "os.rename", "os.remove", "os.rmdir", "sqlite3.connect")
_SPAWNS: Final = ("subprocess.Popen", "os.system", "os.fork", "os.posix_spawn")
_INSIDE: Final = ContextVar[tuple["Handover", ...]]("the calls that this works for", default=())
_LOCK: Final = threading.RLock()


class Left(NamedTuple):
    """Recorded steps refer to this class by name."""

    id: str
    name: str

    def has_settled(self) -> bool:
        """In an earlier attempt. Ask only once."""
        return bool(AttemptNotes("background work", self.id).latest())

    @property
    def why(self) -> str:
        """For a refusal, after its subject."""
        return f"has left {self.name} running, whose work or result a retry would lack"


class _Work:
    """`parts` gives what it can reach. Without that, it never settles."""

    def __init__(
        self, name: str, is_over: Callable[[], object], parts: Callable[[], object] | None = None
    ) -> None:
        self.name, self.is_over, self.parts = name, is_over, parts
        self._calls = _INSIDE.get()
        for one in self._calls:
            one._add(self)

    def run(self, code: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        token = _INSIDE.set(self._calls)
        try:
            return code(*args, **kwargs)
        finally:
            _INSIDE.reset(token)
            self.end()

    def end(self, *, is_cancelled: bool = False) -> None:
        """The end of an attempt cancels tasks too."""
        for one in self._calls:
            one._end(self, is_cancelled=is_cancelled)


class Handover:
    """Of one call. `look` gives the view of some objects."""

    def __init__(self, look: Callable[[object], View]) -> None:
        self.left: Left | None = None  # once the call has ended
        self._look, self._before = look, View(None)
        self._pending: dict[_Work, None] = {}
        self._room = LEFT_WORK_MAX
        self._may_settle = False
        self._attempt = current().attempt
        self._first_spawn = 0  # in ticks

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """Leave it before the call's own changes are compared."""
        _install()
        if kind := getattr(sys.modules.get("uvloop"), "Loop", None):
            _install_in_loop(kind)
        token = _INSIDE.set((*_INSIDE.get(), self))
        try:
            yield
        finally:
            if self._first_spawn and (name := left_programs.detached(since=self._first_spawn)):
                _Work(f"the program {name}", bool)
            _INSIDE.reset(token)
            with _LOCK:
                self._prune()
                if self._pending:
                    self._leave()

    def _leave(self) -> None:
        self.left = Left(uuid.uuid4().hex, next(iter(self._pending)).name)
        with contextlib.suppress(Exception):  # looking at an object can run any code
            parts = [one.parts and one.parts() for one in self._pending]
            self._before, self._may_settle = self._look(parts), all(parts)

    def _prune(self) -> None:
        self._pending = {one: None for one in self._pending if not one.is_over()}
        self._room = LEFT_WORK_MAX + 2 * len(self._pending)

    def _add(self, work: _Work) -> None:
        with _LOCK:
            if len(self._pending) > self._room:
                self._prune()
            self._pending[work] = None

    def _end(self, work: _Work, *, is_cancelled: bool) -> None:
        with _LOCK:
            if work not in self._pending:
                return
            del self._pending[work]
            self._may_settle &= not is_cancelled
            if self._pending or not (self.left and self._may_settle):
                return
            self._may_settle = False
        with contextlib.suppress(Exception):  # without the note, a retry is refused
            is_same = not self._before.changes(self._look(self._before.objects[()]))
            is_due = is_same and current().attempt == self._attempt
            if is_due and next(_notes_of(self._attempt)) < LEFT_WORK_MAX:
                AttemptNotes("background work", self.left.id).write(True)


@singleton
def _notes_of(_attempt: int) -> Iterator[int]:
    return itertools.count()


def note_change() -> None:
    """This code makes one that no view shows."""
    for one in _INSIDE.get():
        one._may_settle = False


def note_work(name: str, *, is_over: Callable[[], object]) -> None:
    """This code hands work to its framework."""
    _Work(name, is_over)


def _callers() -> list[str]:
    """The modules on the way here, up to the first that does more than pass work on."""
    found: list[str] = []
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        found.append(name := str(frame.f_globals.get("__name__")))
        is_passing = name.startswith(_PASSING) or name == "queue"
        is_passing |= name.startswith("anyio.") and frame.f_code.co_qualname.startswith(
            "TaskGroup."
        )
        frame = frame.f_back if is_passing and name not in _LOOPS else None
    return found


def _is_by_user(*, but_through: tuple[str, ...] = ()) -> bool:
    way = _callers() if _INSIDE.get() else []
    return (
        bool(way)
        and not is_library(way[-1])
        and not any(one.startswith(but_through) for one in way)
    )


def _promiser() -> str:
    """The package that makes a future here, unless it is known to wait for it or only traces."""
    way = _callers() if _INSIDE.get() else ["titan"]
    if "concurrent.futures.thread" in way or (is_library(way[-1]) and "asyncio.tasks" in way):
        return ""
    return "" if (package := way[-1].partition(".")[0]) in _AWAITING else package


def _name_of(code: object) -> str:
    return str(getattr(code, "__name__", type(code).__name__))


def _start(usual: Any, thread: Any) -> Any:
    if _is_by_user(but_through=("concurrent.", "asyncio.")):
        names = "_target", "_args", "_kwargs", "function", "args", "kwargs"
        parts = [thread, *map(vars(thread).get, names)]
        is_cancelled = thread.finished.is_set if isinstance(thread, threading.Timer) else bool
        work = _Work(f"the thread {thread.name}", is_cancelled, parts.copy)
        thread.run = functools.partial(work.run, thread.run)
    return usual(thread)


def _submit(usual: Any, pool: Any, code: Any, /, *args: Any, **kwargs: Any) -> Any:
    if not _promiser() or type(pool).__name__ == "InterpreterPoolExecutor":
        return usual(pool, code, *args, **kwargs)
    future: Any = None

    def parts() -> object:
        """Callbacks run after its end."""
        own = (it for it in future._done_callbacks if "_chain_future" not in repr(it))
        return None if any(own) else [code, args, kwargs]

    name = f"the call of {_name_of(code)} in an executor"
    work = _Work(name, lambda: future is None or future.done(), parts)
    return (future := usual(pool, functools.partial(work.run, code), *args, **kwargs))


def _promise(usual: Any, future: Future[Any]) -> None:
    usual(future)
    if package := _promiser():
        _Work(f"a future of {package}", future.done)


def _create_task(usual: Any, loop: Any, code: Any, **how: Any) -> Any:
    task = usual(loop, code, **how)

    def parts() -> object:
        functions = [one for one in gc.get_referents(code) if isinstance(one, FunctionType)]
        has_callbacks = len(task._callbacks) > 1  # they run after its end
        return None if has_callbacks else [functions, *code.cr_frame.f_locals.values()]

    if _is_by_user():
        name = f"the asyncio task {_name_of(code)}"
        work = _Work(name, lambda: task.done() or task.cancelling(), parts)
        task.add_done_callback(lambda _: work.end(is_cancelled=task.cancelled()))
    return task


def _call_later(usual: Any, loop: Any, *args: Any, **how: Any) -> Any:
    timer = usual(loop, *args, **how)

    def is_over() -> bool:
        return timer.cancelled() or not getattr(timer, "_scheduled", timer.when() > loop.time())

    if _is_by_user(but_through=("asyncio.",)) and hasattr(timer, "when"):
        _Work("an asyncio timer", is_over)
    return timer


def _readers(items: Any) -> int:
    return len(items.not_empty._waiters if hasattr(items, "not_empty") else items._getters)


def _put(usual: Any, items: Any, *args: Any, **how: Any) -> Any:
    """An item that stays in its queue is a change of that. One that a reader takes at once is not."""
    if _INSIDE.get() and (waiting := _readers(items)) and _is_by_user(but_through=("concurrent.",)):
        held = weakref.ref(items)

        def is_over() -> bool:
            it: Any = held()
            unfinished = getattr(it, "unfinished_tasks", 0) or getattr(it, "_unfinished_tasks", 0)
            return not unfinished or _readers(it) >= waiting

        _Work("the reader of a queue", is_over)
    return usual(items, *args, **how)


def _open_program(usual: Any, process: Any, *args: Any, **how: Any) -> None:
    """One with an open input serves a client, as an MCP server does, and a new client starts another."""
    usual(process, *args, **how)
    if _INSIDE.get():
        pid, held = process.pid, weakref.ref(process)

        def is_over() -> bool:
            is_server = not getattr(getattr(held(), "stdin", None), "closed", True)
            return is_server or left_programs.has_ended(pid)

        _Work("a subprocess", is_over)


def _start_process(usual: Any, process: Any) -> None:
    usual(process)
    if _is_by_user(but_through=("concurrent.",)):
        _Work("a subprocess", functools.partial(left_programs.has_ended, process.pid))


def _audit(event: str, args: tuple[Any, ...]) -> None:
    if not (_SPAWNS and _WRITES):  # Python clears them at its exit
        return
    if event in _SPAWNS:
        note_change()
        for one in _INSIDE.get():
            one._first_spawn = one._first_spawn or left_programs.ticks()
    elif event in _WRITES and any(one._may_settle for one in _INSIDE.get()):
        if isinstance(args[0], int) or (event == "open" and not args[2] & os.O_ACCMODE):
            return
        path = os.path.realpath(os.fsdecode(args[0]))
        with contextlib.suppress(UserError):  # the attempt is over
            if adapters.labelled(path) != path:  # it is in a folder of the job
                note_change()


def _hook(kind: type, name: str, hook: Callable[..., Any]) -> None:
    @functools.wraps(usual := getattr(kind, name))
    def method(*args: Any, **kwargs: Any) -> Any:
        return hook(usual, *args, **kwargs)

    setattr(kind, name, method)


@functools.cache
def _install_in_loop(kind: type) -> None:
    _hook(kind, "create_task", _create_task)
    _hook(kind, "call_later", _call_later)


@singleton
def _install() -> None:
    _hook(threading.Thread, "start", _start)
    _hook(ThreadPoolExecutor, "submit", _submit)
    _hook(Future, "__init__", _promise)
    _install_in_loop(asyncio.BaseEventLoop)
    _hook(queue.Queue, "put", _put)
    _hook(asyncio.Queue, "put_nowait", _put)
    _hook(subprocess.Popen, "__init__", _open_program)
    _hook(BaseProcess, "start", _start_process)
    sys.addaudithook(_audit)
