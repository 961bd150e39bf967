"""What a node or `@task` has seen of the `@task`s and subgraphs that it calls, for a retry.

LangGraph finds a finished task by its position among its caller's calls, which can depend on timing, and it
runs a failed one again even if the caller has gone on from its error. So each call leaves a note among the
checkpoint's writes before it begins, with all that has ended since the last one.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from langgraph.errors import GraphBubbleUp

from titan.compat.agents import keep_released_name
from titan.compat.langgraph.exact_values import ErrorText
from titan.compat.langgraph.task_order import Event, TaskOrder

keep_released_name(globals())

CALL_NOTE: Final = "__titan_call__"  # a channel that no graph has
CANCELLED: Final = "cancelled"  # in place of an error
# Positions of notes that are not about a `@task`:
SUBGRAPH: Final = -1
REFUSED: Final = -2  # an attempt has found `left_out`, so no other may run the tasks again
ORDER: Final = -3  # a subgraph has returned, and is not all that its caller has called
SUBGRAPH_MARK: Final = "subgraph "  # with its namespace, in place of a task's ID


class CallNote(NamedTuple):
    """It is stored as a list."""

    caller: str
    position: int
    task: str
    name: str
    digest: str  # of its arguments
    token: str  # of the graph's call
    number: int  # among the caller's notes
    at_s: float
    is_concurrent: bool  # another task of its caller was running
    ended: list[tuple[str, float, str | None]]  # task or subgraph, time, and error


class TaskCalls:
    """Of one caller in one attempt. `writes`: those of the checkpoint that it goes on from."""

    def __init__(self, caller: str, writes: Iterable[tuple[str, str, Any]], *, token: str) -> None:
        self._caller, self._token = caller, token
        self._returned: set[str] = set()
        notes: list[CallNote] = []  # one for each time that a task has begun
        own_error, failed = None, {}
        for task, channel, value in writes:
            if channel == CALL_NOTE and value[0] == caller:
                notes.append(CallNote(*value))
            elif channel == "__error__" and task == caller:
                own_error = value
            elif channel == "__error__" and isinstance(value, ErrorText) and value.error:
                failed[task] = value
            elif channel == "__return__":
                self._returned.add(task)
        own = sorted((one for one in notes if one.token == token), key=lambda one: one.number)
        self._unclaimed = {one.position: one for one in (*notes, *own) if one.position >= 0}
        self._by_call: dict[tuple[str, str], list[int]] = {}
        for position, one in sorted(self._unclaimed.items(), reverse=True):
            self._by_call.setdefault((one.name, one.digest), []).append(position)
        # A retry may get past the error that the caller has failed with.
        self._errors = {
            task: error
            for one in own
            for task, _, error in one.ended
            if error not in (None, own_error) and task not in self._returned
        }
        if own_error is None:  # it was killed, perhaps while it acted on one that no note has
            begun = Counter(one.task for one in notes)
            once = {one.task for one in own if begun[one.task] == 1} - self._returned
            self._errors = {task: failed[task] for task in once & failed.keys()} | self._errors
        self._was_concurrent = any(one.is_concurrent for one in own)
        has_order = self._was_concurrent or CANCELLED in self._errors.values()
        has_order |= any(one.position == ORDER for one in own)
        self.children = 0  # tasks and subgraphs in this attempt
        self.ending = threading.Lock()  # its subgraphs return in the order of their notes
        self.order = TaskOrder([*self._events(own)] if has_order else ())
        self.refused = next((one.name for one in own if one.position == REFUSED), "")
        self._taken, self._free, self._count = set(self._unclaimed), 0, len(own) and own[-1].number
        self._running: set[str] = set()
        self._ended: list[tuple[str, float, str | None]] = []
        self._has_new = False
        self._start_s, self._lock = time.monotonic(), threading.RLock()
        self._watched: dict[str, Any] = {}  # the futures that have not ended

    def _events(self, notes: list[CallNote]) -> Iterator[Event]:
        called, ended = set[str](), set[str]()
        for one in notes:
            for task, at_s, error in one.ended:
                is_replayed = task in self._returned or (task in self._errors and task in called)
                if task.startswith(SUBGRAPH_MARK):
                    is_replayed = error is None or task in self._errors
                if is_replayed and task not in ended:
                    ended.add(task)
                    yield Event(
                        task, at_s, "cancel" if self._errors.get(task) == CANCELLED else "result"
                    )
            if one.position >= 0 and one.task not in called:
                called.add(one.task)
                yield Event(one.task, one.at_s, "call")

    def position_of(self, wanted: int, *, name: str, digest: str) -> int:
        """Where the call of a `@task` goes.

        After an interrupt, its position alone counts, as in LangGraph. Sets `refused` if the task there
        has ended in an earlier attempt, with other arguments.
        """
        equal = self._by_call.get((name, digest), [])
        while equal:
            if self._unclaimed.pop(position := equal.pop(), None):
                return position
        there = self._unclaimed.get(wanted)
        is_sure = there and not (self._was_concurrent and there.token == self._token)
        if there and is_sure and there.name == name:
            has_ended = there.task in self._returned or there.task in self._errors
            if has_ended and there.token == self._token:
                self.refused = name
            return self._unclaimed.pop(wanted).position
        self._free = max(self._free, wanted)
        while self._free in self._taken:
            self._free += 1
        self._taken.add(self._free)
        self._has_new = True
        return self._free

    @property
    def has_new_error(self) -> bool:
        """Whether the next note is the one that says that the caller has gone on from it."""
        with self._lock:
            self._collect(self._watched)
            return any(error for _, _, error in self._ended)

    def watch(self, task: str, future: Any) -> None:
        """`future`: the one that the caller gets."""
        with self._lock:
            self._watched[task] = future
            self.children += 1
        future.add_done_callback(lambda _: self._collect([task]))

    def _collect(self, tasks: Iterable[str]) -> None:
        """The caller can wake up before the callbacks of a future have run."""
        with self._lock:
            for task in [
                one for one in tasks if one in self._watched and self._watched[one].done()
            ]:
                future = self._watched.pop(task)
                error = CANCELLED if future.cancelled() else future.exception()
                if not isinstance(error, GraphBubbleUp):  # such as an interrupt
                    self.end(task, error)

    def note(self, position: int, task: str = "", *, name: str = "", digest: str = "") -> list[Any]:
        """For a call that is about to run."""
        with self._lock:
            self._collect(self._watched)
            ended, self._ended, is_concurrent = self._ended, [], bool(self._running)
            self._running.update([task] if position >= 0 else ())
            self._count += 1
            when = self._count, time.monotonic() - self._start_s
        return [
            self._caller,
            position,
            task,
            name,
            digest,
            self._token,
            *when,
            is_concurrent,
            ended,
        ]

    def end(self, task: str, error: BaseException | str | None) -> None:
        """The caller can see that a task or subgraph has ended."""
        text = ErrorText.of(error) if isinstance(error, BaseException) else error
        with self._lock:
            self._running.discard(task)
            self._ended.append((task, time.monotonic() - self._start_s, text))
        self.order.note_ended(task)

    def kept_error(self, task: str) -> str | None:
        """That from which the caller has gone on, as it was stored. A `RetryPolicy` gets it only once."""
        return self._errors.pop(task, None)

    def left_out(self) -> str:
        """The caller has returned. The name of a finished task that it has run with other arguments."""
        own = (one for one in self._unclaimed.values() if one.token == self._token)
        return next((one.name for one in own if self._has_new and one.task in self._returned), "")
