"""Numbers steps that have equal keys and opaque inputs, so that none gets the result of another.

Threads and asyncio tasks reach their steps in any order. The history therefore holds the content of each
step's opaque inputs, and a replay gives a step the number that its content had. Without such a match, steps
are numbered in order. That is right if they run one after another or share their objects. Otherwise the
replay fails. A first attempt never does, and records without contents are numbered in order.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
import weakref
from collections import deque
from collections.abc import Sequence
from typing import Final

from titan.common.singletons import is_main_thread
from titan.sdk.task.history import History
from titan.sdk.task.opaque_inputs import Description, OpaqueInputs
from titan.sdk.task.turns import is_main_coroutine

_ENTRY: Final = (
    "i "  # before the key of a step, or for its group, before that key without the number
)
_BY_CONTENT: Final = b"c"  # the group has concurrent steps with distinct inputs
_AMBIGUOUS: Final = b"?"  # and their content does not tell them apart
_CONTENT_BYTES: Final = 12
_CONCURRENT_TASKS_MIN: Final = 3  # The main task may only be awaiting a second, as in `wait_for`.


class _Group:
    """The steps that have one key, apart from its number."""

    def __init__(self) -> None:
        self.kind = b""
        self.earlier: dict[int, bytes] = {}  # the contents that earlier attempts had, by number
        self.is_assumed = False  # a step has taken the number of another content
        self.is_swapped = False  # and that content has arrived since
        self.serials: set[tuple[int, ...]] = set()
        self._numbers: dict[bytes, deque[int]] = {}
        self._taken: set[int] = set()
        self._given_away: set[bytes] = set()
        self._in_order = itertools.count(1)
        self._lanes: set[object] = set()
        self._inputs: set[Description] = set()
        self._contents: set[bytes] = set()

    def load(self, number: int, content: bytes) -> None:
        self.earlier[number] = content
        self._numbers.setdefault(content, deque()).append(number)

    def note(self, inputs: Description, *, lane: object) -> None:
        self._lanes.add(lane)
        self._inputs.add(inputs)
        self._contents.add(inputs.content)
        if len(self._lanes) > 1 and len(self._inputs) > 1 and self.kind != _AMBIGUOUS:
            self.kind = _BY_CONTENT if len(self._inputs) == len(self._contents) else _AMBIGUOUS

    def take(self, content: bytes) -> int:
        if numbers := self._numbers.get(content):
            number = numbers.popleft()
        else:
            self.is_swapped |= content in self._given_away
            number = next(number for number in self._in_order if number not in self._taken)
            if (other := self.earlier.get(number)) is not None:
                self._numbers[other].remove(number)
                self._given_away.add(other)
                self.is_assumed = True
        self._taken.add(number)
        return number

    @property
    def is_unsafe(self) -> bool:
        if self.kind == _AMBIGUOUS:
            return bool(self.earlier)
        return self.is_swapped or (self.is_assumed and self.kind == _BY_CONTENT)


class EqualSteps:
    """Those of one attempt, whose history is loaded. The caller holds a lock."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._objects = OpaqueInputs()
        self._groups: dict[str, _Group] = {}
        self._tasks = weakref.WeakSet[asyncio.Task[object]]()  # a sample, to save listing them all
        for entry, value in history.recorded.items():
            if entry.startswith(_ENTRY):
                same, _, number = entry.removeprefix(_ENTRY).partition("-")
                group = self._groups.setdefault(same, _Group())
                if number:
                    group.load(int(number), value)
                else:
                    group.kind = value

    def number(self, same: str, objects: Sequence[object], *, name: str) -> int:
        """Return the step's number among those with the key `same`. Raises `Conflict` if it is unsure."""
        group, inputs = self._groups.setdefault(same, _Group()), self._objects.describe(objects)
        group.note(inputs, lane=self._lane())
        serials = self._objects.serials(objects)
        is_reused = group.kind == _BY_CONTENT and serials in group.serials
        if is_reused and self._objects.describe(objects, is_fresh=True) != inputs:
            group.kind = _AMBIGUOUS
        group.serials.add(serials)
        number = group.take(content := inputs.content[:_CONTENT_BYTES])
        if group.is_unsafe:
            classes = ", ".join(dict.fromkeys(type(value).__name__ for value in objects))
            why = f"its steps {name!r} differ only in objects that it cannot match ({classes})"
            self._history.note_refusal(why)
            self._history.leave(
                why, hint="identify each with step(name, key=…), and start a new run"
            )
        if group.kind:
            self._keep(same, group.kind)
        # An assumed number may hold the result of either content, so neither matches it from now on.
        self._keep(
            f"{same}-{number}", content if group.earlier.get(number, content) == content else b""
        )
        return number

    def _keep(self, key: str, value: bytes) -> None:
        if self._history.recorded.get(_ENTRY + key) != value:
            self._history.keep(_ENTRY + key, value)

    def _lane(self) -> object:
        """Return what identifies the calling code, whose own steps run one after another."""
        if not is_main_coroutine():
            if sum(not task.done() for task in self._tasks) < _CONCURRENT_TASKS_MIN:
                self._tasks.clear()
                self._tasks.update(itertools.islice(asyncio.all_tasks(), _CONCURRENT_TASKS_MIN))
            if len(self._tasks) == _CONCURRENT_TASKS_MIN:
                return self._objects.serials([asyncio.current_task()])
        return None if is_main_thread() else self._objects.serials([threading.current_thread()])
