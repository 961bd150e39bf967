"""What a task has observed and done, so that a replay takes the same path or fails.

*Effects* are steps and submitted calls. *Observations* are what timing or luck decides: which futures had
ended (`looks.py`), and the errors of steps. They are recorded before the next effect, and a replay gets
them again. Later ones are forgotten, so that a retry can get past the error that ended the attempt.

Whatever else differs in a replay shows in its effects. It has *left the path* if it ends without having
reached a recorded effect, or if its main line of code starts a new effect before that. Code inside a step
is free to differ. So are released programs, which have no futures: the cluster discards their history.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
import weakref
from collections import deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, NoReturn

from titan.api.calls import EarlierCalls
from titan.api.steps import CALL_ENTRY, HISTORY_FULL, STEP_ENTRY, RecordStep
from titan.calls import exceptions
from titan.errors import Conflict
from titan.ids import AttemptId
from titan.limits import REPLAYED_ORDER_WAIT_S
from titan.sdk.task.context import current_step, identity, shared_by
from titan.spec.version_gates import Since

if TYPE_CHECKING:
    from titan.sdk.runs import RunsApi

_ERROR: Final = "e "
WOKEN: Final = "a "
_MAIN, _BESIDE = b"m", b"b"  # how the value of an effect begins. Without one, it is only known
_HINT: Final = "start a new run; get times, random values and data that may change from a step"
_UNRECORDED: Final = b"?"  # an error that cannot be raised again


class History:
    """That of one attempt. Thread-safe."""

    def __init__(self) -> None:
        self._attempt, self._pid = identity().attempt, os.getpid()
        self._lock = threading.RLock()
        self._flushing = weakref.WeakKeyDictionary[object, asyncio.Lock]()
        self.recorded: dict[str, bytes] = {}  # by earlier attempts
        self.may_skip = False  # the task resumes from state of its own
        self.calls_differ = False  # a call has run again on purpose, and may give other values
        self._seen: dict[str, bytes] = {}  # of futures, since the last effect
        self._errors: dict[str, bytes] = {}  # the same of steps
        self._due: dict[str, bytes] = {}  # the cluster may not have them yet
        self._must_flush = False
        self._unreached: dict[str, str] = {}  # recorded effects, with their names for people
        self._unreached_main: dict[str, None] = {}
        self._calls_by_name: dict[str, list[str]] = {}
        self._raised_beside: dict[str, BaseException] = {}
        self._left = ""  # why it is no longer on the path
        self._turns: deque[str] = deque()  # unreached effects and ends of awaits, in order
        self._passed: set[str] = set()
        self._on_turn: dict[str, list[Callable[[], object]]] = {}

    def load(self, earlier: EarlierCalls) -> None:
        """Before anything else in a later attempt."""
        self.recorded = earlier.history
        if HISTORY_FULL in self.recorded:
            self._left = "its history was too long to record"
        calls = {job.rpartition(".")[2]: job for job in earlier.calls}
        for key, value in self.recorded.items():
            name = value[1:].decode() if key.startswith((STEP_ENTRY, CALL_ENTRY)) else ""
            if key.startswith(STEP_ENTRY) and value:
                self._unreached[key] = f"step '{name}'"
            elif (job := calls.get(name)) and not earlier.calls[job].runs_again:
                self._unreached[key] = f"call {job}"
                self._calls_by_name.setdefault(job.rpartition(".")[0], []).append(key)
            if key in self._unreached and value.startswith(_MAIN):
                self._unreached_main[key] = None
            if key in self._unreached or (key.startswith(WOKEN) and not value):
                self._turns.append(key)

    def place(self) -> bytes:
        """Where the calling code is: in the main line, beside it, or where a replay need not go."""
        if current_step.get() or self.is_in_child():
            return b""
        if threading.current_thread() is not threading.main_thread():
            return b"" if shared_by(self._attempt).doing else _BESIDE  # a step may have started it
        return _MAIN if is_main_coroutine() else _BESIDE

    def is_in_child(self) -> bool:
        """Whether the task has started this process, and so cannot see what it reaches."""
        started = sys.modules.get("multiprocessing.process")
        return os.getpid() != self._pid or bool(started and started.parent_process())

    def observe(self, key: str, value: bytes = b"") -> None:
        """To be recorded if an effect follows."""
        with self._lock:
            if self.recorded.get(key) != value:
                self._seen[key] = value

    def commit(self, *, with_errors: bool = True) -> None:
        """An effect follows."""
        with self._lock:
            for found in (self._seen, self._errors) if with_errors else (self._seen,):
                self._must_flush |= bool(found)
                self._due |= found
                found.clear()

    def note_call(self, base: str, job: str, *, place: bytes, is_known: bool) -> None:
        """`job` is the call's id, and `base` the same without variants. Raises `Conflict` off the path."""
        name, _, tail = base.rpartition(".")
        with self._lock:
            self._reach(key := CALL_ENTRY + tail)
            for other in self._calls_by_name.pop(name, ()) if self.calls_differ else ():
                if other in self._unreached:
                    self._reach(other)
                    self._due[other] = b""
            if not is_known and not self.calls_differ:
                self._check_new(key, f"submits {job}", place)
            self.commit()
            if place:
                self._due[key] = place + job.rpartition(".")[2].encode()

    def note_step(
        self, key: str, name: str, *, place: bytes, is_known: bool, may_undo: bool
    ) -> None:
        """It is replayed or about to run. Raises the error that it had, or `Conflict` off the path."""
        with self._lock:
            self._reach(STEP_ENTRY + key)
            if is_known:
                return
            if (error := self.recorded.get(_ERROR + key)) is None:
                self._check_new(STEP_ENTRY + key, f"starts step '{name}'", place)
            elif error and (again := _restored(error)) is not None:
                again.add_note(
                    f"step '{name}' keeps this error, since the task has gone on from it"
                )
                if place != _MAIN:
                    self._raised_beside[_ERROR + key] = again
                raise again
            elif error:
                self.leave(f"step '{name}' had failed with an error that could not be recorded")
            self.commit()
            if may_undo and place:
                self._note_undoing(key, name, place)
            elif place == _MAIN:  # a stream is recorded after later effects
                self._due[STEP_ENTRY + key] = b""

    def note_direct(self, name: str, *, may_undo: bool) -> None:
        """A task is about to be called in this process. `may_undo`: while an error is handled."""
        with self._lock:
            self._reach(f"{STEP_ENTRY}{name}()")
            if self._left:
                self.leave(self._left)
            if may_undo and self.recorded.get(f"{STEP_ENTRY}{name}()") is None:
                self._note_undoing(f"{name}()", name, _BESIDE)

    def _note_undoing(self, key: str, name: str, place: bytes) -> None:
        """It counts from its start, because the error need not occur again."""
        self._due[STEP_ENTRY + key], self._must_flush = place + name.encode(errors="replace"), True

    def with_step(self, key: str, name: str, *, place: bytes) -> dict[str, bytes]:
        """What the record of a step carries."""
        with self._lock:
            self._due.pop(STEP_ENTRY + key, None)
            own = {STEP_ENTRY + key: place + name.encode(errors="replace")} if place else {}
            return self.due() | own

    def note_error(
        self, key: str, error: Exception, *, place: bytes, is_refused: Callable[[bytes], object]
    ) -> None:
        """A step has raised it."""
        data = exceptions.dump_error(error, traceback="", pickles=True, with_code=False)
        with self._lock:
            self._errors[_ERROR + key] = data if data and not is_refused(data) else _UNRECORDED
            if place != _MAIN:
                self._raised_beside[_ERROR + key] = error

    def note_unhandled(self, causes: list[BaseException]) -> None:
        """The task fails with these errors. Effects that merely ran beside them do not fix them."""
        with self._lock:
            for key, error in self._raised_beside.items():
                if key not in self._errors and any(error is one for one in causes):
                    self._due[key], self._must_flush = b"", True

    def _check_new(self, key: str, what: str, place: bytes) -> None:
        is_new = place == _MAIN and key not in self.recorded
        if is_new and self._unreached_main and not self.may_skip:
            other = self._unreached[next(iter(self._unreached_main))]
            self.leave(f"it {what} where an earlier attempt had {other}")
        if self._left:
            self.leave(self._left)

    def finish(self) -> None:
        """The task is about to complete. Raises `Conflict` if it has left the path."""
        with self._lock:
            if self._left or (self._unreached and not self.may_skip):
                other = next(iter(self._unreached.values()), "")
                self.leave(f"it ends without {other} of an earlier attempt")

    def leave(self, why: str, *, hint: str = _HINT) -> NoReturn:
        """Raises `Conflict`, and so does every later effect, since the task may catch it."""
        self._left = self._left or why
        raise Conflict(
            f"the task cannot be replayed: {self._left}", hint=hint, reason="replay_diverged"
        )

    def due(self) -> dict[str, bytes]:
        """What the next effect carries to the cluster."""
        with self._lock:
            return dict(self._due)

    def confirm(self, sent: dict[str, bytes]) -> None:
        """The cluster has these."""
        with self._lock:
            for key, value in sent.items():
                if self._due.get(key) == value:
                    del self._due[key]
            self._must_flush &= bool(self._due)

    @property
    def must_flush(self) -> bool:
        """Whether an effect in this process has to wait for `flush`."""
        return self._must_flush

    async def flush(self, client: RunsApi, *, follows_failure: bool = False) -> None:
        """Records the observations that an effect is about to follow."""
        async with self._flushing.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
            if self._must_flush or follows_failure:
                sent = self.due()
                if await client._has_version(Since.ORDERED_CALLS):
                    alone = RecordStep(
                        key="", name="", work="", history=sent, follows_failure=follows_failure
                    )
                    await client._write(alone, attempt=AttemptId(self._attempt))
                self.confirm(sent)

    def _reach(self, key: str) -> None:
        self._unreached.pop(key, None)
        self._unreached_main.pop(key, None)
        self.pass_turn(key)

    def pass_turn(self, key: str) -> None:
        """The replay has got to this entry."""
        with self._lock:
            if not self._turns:
                return
            self._passed.add(key)
            while self._turns and self._turns[0] in self._passed:
                self._turns.popleft()
                for wake in self._on_turn.pop(self._turns[0] if self._turns else "", ()):
                    with contextlib.suppress(RuntimeError):  # the loop has closed
                        wake()

    async def await_turn(self, key: str) -> None:
        """Until what preceded the entry has happened; all that is recorded, if the entry is not.

        Other code need not keep its order, so this gives up once nothing moves.
        """
        loop, is_turn = asyncio.get_running_loop(), asyncio.Event()
        key = key if self.recorded.get(key) == b"" else ""
        with self._lock:
            if not self._turns or self._turns[0] == key or key in self._passed:
                return
            wakes = self._on_turn.setdefault(key, [])
            wakes.append(lambda: loop.call_soon_threadsafe(is_turn.set))
        while not is_turn.is_set():
            left = len(self._turns)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(REPLAYED_ORDER_WAIT_S):
                    await is_turn.wait()
            with self._lock:
                if not is_turn.is_set() and len(self._turns) == left:
                    while self._turns and self._turns[0] != key:
                        self.pass_turn(self._turns[0])
                    return

    def group(self, prefix: str) -> Iterator[str]:
        """The values of the entries that are numbered from 0 behind `prefix`."""
        for number in range(len(self.recorded)):
            if (value := self.recorded.get(f"{prefix}{number}")) is None:
                return
            yield value.decode()


def is_main_coroutine() -> bool:
    """Whether this is no asyncio task, or the one that its loop was started for."""
    if asyncio._get_running_loop() is None:
        return True
    callbacks = getattr(asyncio.current_task(), "_callbacks", None) or ()
    return any(getattr(one[0], "__name__", "") == "_run_until_complete_cb" for one in callbacks)


def _restored(data: bytes) -> BaseException | None:
    """Only if it is of the class that it was, which decides what catches it."""
    raised = exceptions.read_error(data)
    if raised is None or (error := exceptions.restore(raised, unpickles=True, modules={})) is None:
        return None
    names = (one.__qualname__ for one in type(error).__mro__)
    return error if raised.classes[0][1] in names else None
