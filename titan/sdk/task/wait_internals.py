"""Checks what `looks.py` assumes about the private parts and stack frames of `concurrent.futures`.

`wait` and `as_completed` call no method of a future, so there is no public way to record their answers. If
a release of Python changes them, a task must fail rather than take another path when it is replayed.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import sys
from concurrent.futures import ALL_COMPLETED, Future, as_completed, wait
from typing import Any, Final

from titan.errors import UserError

_WAIT: Final = [("lock", "wait", 0, ALL_COMPLETED), ("unlock", 1), ("leave", "wait")]
_AS_COMPLETED: Final = [("lock", "as_completed", 0, None), ("unlock", 1)]


class _Waiters(list[Any]):
    def __init__(self, seen: list[object]) -> None:
        super().__init__()
        self._seen = seen

    def remove(self, waiter: Any) -> None:
        by = sys._getframe(1).f_code.co_name
        if callable(waiter.add_result) and callable(waiter.event.set):
            self._seen.append(("leave", by if by in ("wait", "as_completed") else "a helper"))
        super().remove(waiter)


class _Probe(Future[None]):
    """Notes how it is used. Only its state says whether it has ended, as when a replay hides that."""

    def __init__(self, state: str) -> None:
        super().__init__()
        self.seen: list[object] = []
        self._state, self._waiters = state, _Waiters(self.seen)
        acquire, release = self._condition.acquire, self._condition.release

        def lock() -> bool:
            futures, caller = sys._getframe(1).f_locals["self"].futures, sys._getframe(2)
            is_in_order = all(
                len(it.seen) > len(self.seen) for it in futures[: futures.index(self)]
            )
            given = caller.f_locals["timeout"], caller.f_locals.get("return_when")
            self.seen.append(is_in_order and ("lock", caller.f_code.co_name, *given))
            return acquire()

        def unlock() -> None:
            self.seen.append(("unlock", len(self._waiters)))
            release()

        vars(self._condition).update(acquire=lock, release=unlock)


@functools.cache
def _are_as_assumed() -> bool:
    try:
        ended, pending = futures = _Probe("FINISHED"), _Probe("PENDING")
        given = list(wait(futures, timeout=0).done)
        with contextlib.suppress(TimeoutError):
            given.extend(as_completed(futures, timeout=0))
    except (AttributeError, KeyError, TypeError, ValueError):
        return False
    return (
        given == [ended, ended]
        and ended.seen == [*_WAIT, *_AS_COMPLETED, ("leave", "a helper")]
        and pending.seen == [*_WAIT, *_AS_COMPLETED, ("leave", "as_completed")]
        and asyncio.wrap_future.__module__ == "asyncio.futures"
    )


def check() -> None:
    """Raise `UserError` if this Python's waits cannot be recorded. It tries them once per process."""
    if not _are_as_assumed():
        raise UserError(
            f"a task cannot use futures on Python {sys.version.split()[0]}, because Titan cannot record "
            "the answers of its concurrent.futures.wait and as_completed for a retry",
            hint="upgrade Titan, or choose an earlier version with the task's `python` option",
        )
