"""Divides long loops into slices, so that consensus and heartbeats run between them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from itertools import islice
from typing import TypeVar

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
