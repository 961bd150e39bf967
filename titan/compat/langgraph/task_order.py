"""Gives a caller the results of its concurrent `@task`s and subgraphs in the order of an earlier attempt.

A retry has all finished results at once, so `as_completed` or a race would take another course.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.limits import REPLAYED_ORDER_WAIT_S

keep_released_name(globals())

_LATE_S_MAX: Final = 60.0  # a caller that has started nothing new may only be slow
_GAP_S_MAX: Final = 0.02  # between two results, for the caller to act on the first


class Event(NamedTuple):
    """What the caller has done or seen, and how long after its first call."""

    task: str
    at_s: float
    kind: str  # "call", "result", or "cancel" if it has stopped waiting


class TaskOrder:
    """Of one caller. Thread-safe."""

    def __init__(self, events: Sequence[Event]) -> None:
        self._changed = threading.Condition()
        self._held: dict[str, Callable[[], None]] = {}
        self._called: set[str] = set()
        self._ended: set[str] = set()
        self._known = {one.task for one in events}
        self._is_free = not events
        self._start_s = time.monotonic()
        if events:
            threading.Thread(
                target=self._replay, args=(events,), name="titan-order", daemon=True
            ).start()

    def hold(self, task: str, release: Callable[[], None]) -> None:
        """Calls `release` when it is the task's turn; for a new result, after all earlier ones."""
        with self._changed:
            if not self._is_free:
                self._called.add(task)
                self._held[task] = release
                self._changed.notify_all()
                return
        release()

    def note_ended(self, task: str) -> None:
        """The caller has its result, or has cancelled it."""
        with self._changed:
            if not self._is_free:
                self._ended.add(task)
                self._changed.notify_all()

    def free(self) -> None:
        """Holds nothing back any more."""
        with self._changed:
            self._is_free, held, self._held = True, self._held, {}
            self._changed.notify_all()
        for release in held.values():
            release()

    def _replay(self, events: Sequence[Event]) -> None:
        before_s = 0.0
        try:
            for task, at_s, kind in events:
                if not self._await(task, self._ended if kind == "cancel" else self._called, at_s):
                    return
                if kind == "result":
                    time.sleep(min(max(0, at_s - before_s), _GAP_S_MAX))
                    with self._changed:
                        release = self._held.pop(task, None)
                    if release is not None:
                        release()
                before_s = at_s
        finally:
            self.free()

    def _await(self, task: str, tasks: set[str], at_s: float) -> bool:
        """False if the caller has taken another course."""
        wait_s = max(0, self._start_s + at_s - time.monotonic()) + REPLAYED_ORDER_WAIT_S
        with self._changed:
            self._changed.wait_for(lambda: self._is_free or task in tasks, wait_s)
            if not self._changed.wait_for(
                lambda: self._is_free or task in tasks or self._called - self._known, _LATE_S_MAX
            ):
                warn(
                    "reordered_tasks",
                    "a retry gets the results of concurrent tasks in another order than before",
                )
            return task in tasks and not self._is_free
