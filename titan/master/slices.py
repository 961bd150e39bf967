"""Divides long loops into slices, so that consensus and heartbeats run between them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from itertools import islice
from typing import TypeVar

from titan import limits
from titan.fsm.activity.scan import still_kept
from titan.fsm.state.model import Run, State

T = TypeVar("T")


async def in_slices(items: Iterable[T], *, size: int) -> AsyncIterator[list[T]]:
    """Yield lists of up to `size` items, with a turn of the event loop after each full one.

    Entries are applied meanwhile, so `items` must not iterate over a table of the state itself.
    """
    rest = iter(items)
    while part := list(islice(rest, size)):
        yield part
        if len(part) == size:
            await asyncio.sleep(0)


async def runs_where(state: State, is_wanted: Callable[[Run], object]) -> list[Run]:
    """Return the runs of the whole state that meet a condition, oldest first, searching in slices."""
    found: list[Run] = []
    async for runs in in_slices(list(state.runs.values()), size=limits.RUNS_PER_TURN):
        found += filter(is_wanted, runs)
    return still_kept(state, found)
