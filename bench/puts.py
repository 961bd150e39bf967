"""The clients of B6, the same for both sides: connections spread over several processes."""

from __future__ import annotations

import asyncio
import multiprocessing
import statistics
import time
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from threading import Barrier
from typing import Any

import uvloop

from bench import program

VALUE = b"v" * 256
PATIENCE_S = 60
Put = Callable[[], Awaitable[object]]
Connect = Callable[[Any, int], AbstractAsyncContextManager[Put]]  # address, number of the client


def measure(
    connect: Connect, addresses: Mapping[str, Any], sizes: Mapping[str, Any]
) -> program.Figures:
    """Puts a second and their median, for each named address and each number of clients. Blocks."""
    context, count = multiprocessing.get_context("forkserver"), sizes["processes"]
    figures: dict[str, float] = {}
    with context.Manager() as manager, ProcessPoolExecutor(count, context) as pool:
        ready = manager.Barrier(count)
        for where, address in addresses.items():
            for clients in sizes["clients"]:
                shares = [range(first, clients, count) for first in range(count)]
                calls = [
                    pool.submit(_process, connect, address, share, ready, sizes["seconds"])
                    for share in shares
                ]
                took_s = [one for call in calls for one in call.result()]
                figures[f"{where}_{clients}_per_s"] = len(took_s) / sizes["seconds"]
                figures[f"{where}_{clients}_p50_ms"] = statistics.median(took_s) * 1e3
    return figures


def _process(
    connect: Connect, address: Any, clients: range, ready: Barrier, seconds: float
) -> list[float]:
    """How long each put of these clients took, once those of all processes were connected."""

    async def load() -> list[list[float]]:
        async with AsyncExitStack() as stack:
            puts = [await stack.enter_async_context(connect(address, one)) for one in clients]
            await asyncio.to_thread(ready.wait, PATIENCE_S)
            until_s = time.perf_counter() + seconds
            return await asyncio.gather(*(_repeat(put, until_s) for put in puts))

    return [one for some in uvloop.run(load()) for one in some]


async def _repeat(put: Put, until_s: float) -> list[float]:
    took_s = []
    while (start := time.perf_counter()) < until_s:
        await put()
        took_s.append(time.perf_counter() - start)
    return took_s
