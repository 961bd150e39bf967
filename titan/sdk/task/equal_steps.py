"""Numbers the steps that are equal in name, enclosing step, and arguments or key.

A number finds the right record only if the steps come in the same order in every attempt. That holds within
one *lane*, which is a process, a thread or an asyncio task, and between lanes that never exist at the same
time. It does not hold in a job that resumes from a checkpoint, which skips some of them. Where it does not,
the second of the steps is refused, so that the first attempt already shows the mistake.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import weakref
from collections import Counter
from pathlib import Path
from typing import Any, Final, NamedTuple

from titan.common.singletons import is_main_thread
from titan.errors import Conflict
from titan.sdk.task import scripts
from titan.sdk.task.turns import is_main_coroutine

_Lane = asyncio.Task[Any] | threading.Thread
IN_PROCESSES: Final = "run in concurrent processes"
_HINT: Final = "pass what tells them apart as an argument, or use step(name, key=…)"


class _Use(NamedTuple):
    lane: weakref.ref[_Lane] | None  # None is the main line
    born: int  # the census that first found the lane
    census: int  # the latest one at that time


class EqualSteps:
    """Those of one attempt. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts = Counter[str]()
        self._latest: dict[str, _Use] = {}
        self._born = weakref.WeakKeyDictionary[_Lane, int]()
        self._census = 0

    def count(self, same: str) -> int:
        """Return the number of a step that may take the record of any equal one."""
        with self._lock:
            self._counts[same] += 1
            return self._counts[same]

    def count_in_order(self, same: str, *, name: str) -> int:
        """Return the number of a step. Raises `Conflict` if another attempt could give it another."""
        with self._lock:
            before, now = self._latest.get(same), self._use_here()
            self._latest[same] = now
        if before is not None and not _follows(now, before):
            raise needs_key(name, "run in concurrent threads or asyncio tasks")
        if before is not None and has_checkpoint():
            raise needs_key(
                name, "run in a job that skips some when it resumes from its checkpoint"
            )
        number = self.count(same)
        while pid := scripts.claim_step(f"{same}-{number}"):
            if _is_alive(pid):
                raise needs_key(name, IN_PROCESSES)
            number = self.count(same)
        return number

    def _use_here(self) -> _Use:
        lane: _Lane | None = None if is_main_thread() else threading.current_thread()
        lane = lane if is_main_coroutine() else asyncio.current_task()
        if lane is None:
            return _Use(None, 0, self._census)
        if lane not in self._born:
            self._census += 1
            tasks = asyncio.all_tasks() if asyncio._get_running_loop() else ()
            for other in (lane, *tasks, *threading.enumerate()):
                self._born.setdefault(other, self._census)
        return _Use(weakref.ref(lane), self._born[lane], self._census)


def _follows(now: _Use, before: _Use) -> bool:
    """A lane follows one that had ended before it began, and a younger one, for which it has waited."""
    if now.lane == before.lane:
        return True
    other = None if before.lane is None else before.lane()
    if other is not None and _is_running(other):
        return False
    return now.born > before.census or now.born < before.born


def _is_running(lane: _Lane) -> bool:
    return lane.is_alive() if isinstance(lane, threading.Thread) else not lane.done()


def _is_alive(pid: int) -> bool:
    import psutil  # Few programs get here, and it is slow to import.

    return psutil.pid_exists(pid)


def has_checkpoint() -> bool:
    """Tell whether the job has saved files from which it would resume."""
    with contextlib.suppress(KeyError, OSError):
        return any(Path(os.environ["TITAN_CHECKPOINT_DIR"]).iterdir())
    return False


def needs_key(name: str, why: str) -> Conflict:
    """Return the refusal of equal steps. `why` says where they run."""
    what = f"a retry could not tell the steps {name!r} apart: they have equal arguments, and {why}"
    return Conflict(what, hint=_HINT, reason="step_needs_key")
