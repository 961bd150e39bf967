"""Awaits several things at once. The first failure cancels the rest, and is raised as it is."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Any, TypeVar, cast

T = TypeVar("T")
R = TypeVar("R")


async def together(*work: Awaitable[Any]) -> list[Any]:
    """Await all work and return the ordered results. Unlike `asyncio.gather`, leave nothing running."""
    tasks = [asyncio.ensure_future(one) for one in work]
    try:
        return await asyncio.gather(*tasks)
    except BaseException:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        raise


async def each(items: Collection[T], work: Callable[[T], Awaitable[R]], *, at_once: int) -> list[R]:
    """Run `work` on every item, `at_once` at a time, and return the results in order."""
    results: list[R | None] = [None] * len(items)
    waiting = enumerate(items)

    async def lane() -> None:
        for place, item in waiting:
            results[place] = await work(item)

    await together(*(lane() for _ in range(min(at_once, len(items)))))
    return cast("list[R]", results)
