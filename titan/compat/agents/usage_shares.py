"""What each call adds to a pydantic-ai `RunUsage` that other calls add to at the same time.

The difference between a call's end and its start includes the others' usage, so each write is credited
to the calls in whose context it is made. The hooks are on the class: a delegate agent may lack the
adapter, and pydantic-ai compares a usage's identity and exact type, which rules out a proxy or a subclass.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import operator
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Final

from pydantic_ai.usage import RequestUsage, RunUsage

from titan.common.singletons import singleton
from titan.compat.agents import keep_released_name

keep_released_name(globals())

_INSIDE: Final[ContextVar[tuple[Share, ...]]] = ContextVar("the enclosing calls", default=())
_IS_RUN: Final = ContextVar("whether this code is in a durable agent run", default=False)
_IS_ADDING: Final = ContextVar("whether this code is in RunUsage.incr", default=False)
_COUNTS: Final = operator.attrgetter("requests", "tool_calls", "total_tokens")
_COUNTING: Final = "pydantic_ai._usage_attribution"
_OPEN: Final[list[Share]] = []
# By the `id` of a usage, for the runs whose calls have ended: the thread and `on_late` of each.
_ENDED: Final[dict[int, dict[Callable[[], None], int]]] = {}
_LOCK: Final = threading.RLock()  # tools can run in threads


@dataclass(eq=False)
class Share:
    """A call's part of `total`, with that of the agents that it has run."""

    total: RunUsage
    on_late: Callable[[], None]
    own: RunUsage = field(default_factory=RunUsage)
    is_exact: bool = True  # False if nobody can tell whether a write was the call's
    _expected: RunUsage = field(default_factory=RunUsage)  # `total`, by the writes that were seen
    _had_company: bool = False
    _thread: int = field(default_factory=threading.get_ident)


@contextlib.contextmanager
def durable_run() -> Iterator[None]:
    """What the run counts outside its calls, a retry counts again."""
    token = _IS_RUN.set(True)
    try:
        yield
    finally:
        _IS_RUN.reset(token)


@contextlib.contextmanager
def measured(total: RunUsage, *, on_late: Callable[[], None]) -> Iterator[Share]:
    """For as long as a call runs. The share is complete afterwards, unless work that the call has left
    behind adds to the usage. `on_late` is called before such a write, and must not refer to `total`."""
    share, above = Share(total, on_late), _INSIDE.get()
    with _LOCK:
        _install_hooks()
        share._expected = copy.copy(total)
        for other in _watching(total):
            if other not in above:
                other._had_company = share._had_company = True
        _OPEN.append(share)
    token = _INSIDE.set((*above, share))
    try:
        yield share
    finally:
        _INSIDE.reset(token)
        with _LOCK:
            _OPEN.remove(share)
            if id(total) not in _ENDED:
                weakref.finalize(total, _ENDED.pop, id(total), None).atexit = False
            _ENDED.setdefault(id(total), {})[on_late] = share._thread
            _credit_details(share)
            share.is_exact &= _COUNTS(total) == _COUNTS(share._expected)


def _watching(total: RunUsage) -> list[Share]:
    return [share for share in _OPEN if share.total is total]


def _note_late(total: RunUsage) -> None:
    """A write in the context of a call that has ended, or in a thread that no run accounts for."""
    if (ended := _ENDED.get(id(total))) is None:
        return
    inside = [share for share in _INSIDE.get() if share.total is total]
    late = [share.on_late for share in inside if share not in _OPEN]
    if not inside and not _IS_RUN.get():
        late = [one for one, thread in ended.items() if thread != threading.get_ident()]
    for on_late in late:
        on_late()


def _credit(total: RunUsage, added: RunUsage | RequestUsage) -> None:
    shares, inside = _watching(total), _INSIDE.get()
    has_owner = any(share in inside for share in shares)
    for share in shares:
        share._expected.incr(added)
        if share in inside:
            share.own.incr(added)
        elif not has_owner and not (_IS_RUN.get() and share._thread == threading.get_ident()):
            share.is_exact = False  # the call may have started a thread without its context


def _credit_details(share: Share) -> None:
    """No hook sees a direct write to the dictionary."""
    now, expected = share.total.details, share._expected.details
    for key in now.keys() | expected.keys():
        new, old = now.get(key), expected.get(key, 0)
        if key in expected and new == old:
            continue
        if share._had_company or not isinstance(new, int | float):
            share.is_exact = False
        else:
            share.own.details[key] = share.own.details.get(key, 0) + new - old


@singleton
def _install_hooks() -> None:
    plain_incr, plain_set = RunUsage.incr, RunUsage.__setattr__

    @functools.wraps(plain_incr)
    def incr(self: RunUsage, incr_usage: RunUsage | RequestUsage) -> None:
        with _LOCK:
            _note_late(self)
            _credit(self, incr_usage)
            token = _IS_ADDING.set(True)
            try:
                plain_incr(self, incr_usage)
            finally:
                _IS_ADDING.reset(token)

    def set_(self: RunUsage, name: str, value: Any) -> None:
        with _LOCK:
            if (
                name in ("requests", "tool_calls")
                and sys._getframe(1).f_globals.get("__name__") == _COUNTING
            ):
                value = (
                    getattr(self, name) + 1
                )  # another thread may have counted since its `+= 1` read
            if not _IS_ADDING.get():
                _note_late(self)
            if name != "details" and not _IS_ADDING.get() and (shares := _watching(self)):
                old = getattr(self, name, None) or 0
                if type(value) in (int, float, Decimal) and type(old) in (int, type(value)):
                    _credit(self, RunUsage(**{name: value - old}))
                else:
                    for share in shares:
                        share.is_exact = False
            plain_set(self, name, value)

    RunUsage.incr = incr  # type: ignore[method-assign]
    RunUsage.__setattr__ = set_  # type: ignore[method-assign,assignment]
