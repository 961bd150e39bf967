"""Divides long loops into slices, so that consensus and heartbeats run between them.

All sliced work of a master shares one queue, so a turn of the event loop runs one slice however many
readers and services are at work.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterable
from contextvars import ContextVar
from itertools import islice
from operator import attrgetter
from typing import Final, TypeVar, cast

from titan import limits
from titan.api.blockers import DeadlockView
from titan.fsm.activity.scan import still_kept
from titan.fsm.activity.totals import Totals
from titan.fsm.blockers.deadlocks import find_deadlocks
from titan.fsm.blockers.graph import Node, suspects
from titan.fsm.state.model import Attempt, Run, State
from titan.fsm.state.packed import whole_runs
from titan.master.process.gc_tuning import copy_of

T = TypeVar("T")
R = TypeVar("R")
_SLICES_PER_TURN: Final = 50


class _TurnQueue:
    """Releases one waiter in each turn of the event loop, in order of arrival."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiters = deque[asyncio.Future[None]]()

    def join(self) -> asyncio.Future[None]:
        if not self._waiters:
            self._loop.call_soon(self._release)
        self._waiters.append(self._loop.create_future())
        return self._waiters[-1]

    def _release(self) -> None:
        if not (waiter := self._waiters.popleft()).cancelled():
            waiter.set_result(None)
        if self._waiters:
            self._loop.call_soon(self._release)


_queue: Final = ContextVar[_TurnQueue]("turn queue")


def share_turns() -> None:
    """Give the current task, and all tasks and connections that it starts, one queue for their slices."""
    _queue.set(_TurnQueue())


def next_turn() -> asyncio.Future[None]:
    """Return a future that is done in a later turn of the event loop, in which no other slice runs."""
    return (_queue.get(None) or _TurnQueue()).join()


async def in_slices(items: Iterable[T], *, size: int) -> AsyncIterator[list[T]]:
    """Yield lists of up to `size` items, with a turn of the event loop after each full one.

    Entries are applied meanwhile, so `items` must not iterate over a table of the state itself.
    """
    rest = iter(items)
    while part := list(islice(rest, size)):
        yield part
        if len(part) == size:
            await next_turn()


async def newest_runs(state: State, *, size: int) -> AsyncIterator[list[Run]]:
    """Yield all runs in slices, newest first. The caller must not wait between them.

    The table is copied only for a caller that wants more than the first slice.
    """
    rest = reversed(state.runs.values())
    if first := list(islice(rest, size)):
        yield first
    if older := copy_of(rest):
        await next_turn()
        async for part in in_slices(older, size=size):
            yield part


async def in_turns(work: Generator[object, None, T], *, per_turn: int = _SLICES_PER_TURN) -> T:
    """Run read-only work with a turn of the event loop after every few slices."""
    while True:
        try:
            for _ in range(per_turn):
                next(work)
        except StopIteration as end:
            return cast("T", end.value)
        await next_turn()


async def search_table(table: dict[str, R], find: Callable[[dict[str, R]], Iterable[T]]) -> list[T]:
    """Return what `find` yields for each slice of the schedules or the triggers."""
    found: list[T] = []
    async for keys in in_slices(list(table), size=limits.CALENDARS_PER_TURN):
        found += find({key: table[key] for key in keys if key in table})
    return found


async def runs_where(state: State, is_wanted: Callable[[Run], object]) -> list[Run]:
    """Return the runs of the whole state that meet a condition, oldest first, searching in slices.

    The condition must read only what the packed calls of a form share, so that it can pass over them.
    """
    found, forms = list[Run](), state.backlog.forms.values()
    skips_calls = bool(forms) and not any(is_wanted(form.run) for form in forms)
    among = whole_runs(state) if skips_calls else state.runs.values()
    async for runs in in_slices(copy_of(among), size=limits.RUNS_PER_TURN):
        found += filter(is_wanted, runs)
    if skips_calls:
        found.sort(key=attrgetter("created_ms"))
    return still_kept(state, found)


async def totals_of(state: State) -> Totals:
    """Count the runs and attempts in slices."""
    totals = Totals()
    totals.add_packed(state.backlog)
    async for runs in in_slices(copy_of(whole_runs(state)), size=limits.RUNS_PER_TURN):
        totals.add_runs(runs)
    async for attempts in in_slices(list(state.attempts), size=limits.RUNS_PER_TURN):
        totals.add_attempts(state, filter(None, map(state.attempts.get, attempts)))
    return totals


async def suspects_of(
    current: Callable[[], State], *, among: Iterable[Run], attempts: Iterable[Attempt]
) -> list[Node]:
    """Find where a search for deadlocks begins, reading the whole state's `attempts` in slices."""
    found: list[Attempt] = []
    async for part in in_slices(list(attempts), size=limits.RUNS_PER_TURN):
        found += [live for live in part if live.lent is not None or live.claims or live.port]
    state = current()
    visible = filter(None, (state.attempts.get(attempt.id) for attempt in found))
    return list(suspects(state, among=still_kept(state, among), attempts=visible))


async def deadlocks_of(
    current: Callable[[], State], *, among: Iterable[Run], attempts: Iterable[Attempt]
) -> list[DeadlockView]:
    """Search for deadlocks in slices. `among` includes all runs with suspended tasks."""
    starts = await suspects_of(current, among=among, attempts=attempts)
    parts = find_deadlocks(current, starts=deque(starts))
    found = [view async for (part,) in in_slices(parts, size=1) for view in part]
    return [view for view in found if view.run in current().runs]
