"""Python's cyclic collector, tamed for a process that holds millions of objects for a long time.

Measured at 100,000 jobs in the state: one full collection stops the loop for 25-50 ms, with the leader's
ready queue 40-85 ms, and it grows with the state. Nearly all of it is the state, which has no cycles.
So what survives a second, or sooner when there is much of it, is frozen: collected once while it is
young, and not looked at again. A full collection then costs 0.3 ms, and 0.2 ms for each 1,000 new objects.

Frozen objects that later become cyclic garbage are found only by a look at everything, which a master
with a large state cannot afford. So what lives for seconds must end without a reference cycle, as
connections do. `tests/cluster/test_flat_memory.py` checks that. The cycles that remain, such as those of
an ended leadership, are bounded: a follower takes the long pause once its memory has grown by half.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import random
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from operator import length_hint
from typing import Final, TypeVar

from titan.common.polling import aligned_s

T = TypeVar("T")
LOOK_EVERY_S: Final = 0.1
FREEZE_EVERY_S: Final = 1.0
COLLECT_AFTER_S: Final = 0.03  # of CPU time, in which only so many objects can be made
FREEZE_ABOVE_S: Final = 0.002  # a collection that took longer is not repeated on the same objects
LARGE_COPY_ROWS: Final = 20_000
FULL_EVERY_S: Final = 600.0
GROWTH_MAX: Final = 1.5  # of the allocated blocks, since the last full collection
LONE_PAUSE_MAX_S: Final = 1.0  # of the only master: workers and clients bear three of silence
THRESHOLDS: Final = (5_000, 10, 1_000_000)  # young: 1 ms; middle: about 10 ms; old: by us alone


async def keep_garbage_small(
    *,
    pause_max_s: Callable[[], float],
    is_follower: Callable[[], bool] = bool,
    next_turn: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0),
    measures_first: bool = True,
) -> None:
    """Collect and freeze until cancelled. `pause_max_s` tells how long the process may stand still now.

    `measures_first`: begin with a full collection, to predict the pause of the next.
    """
    clock = asyncio.get_running_loop().time
    # Followers that started together must not pause together, or their leader loses its majority.
    full_every_s = FULL_EVERY_S * random.uniform(0.5, 1.5)
    before = gc.get_threshold()
    gc.set_threshold(*THRESHOLDS)
    try:
        block_s = _collect_all() if measures_first else 0.0
        gc.collect()
        gc.freeze()
        live_blocks, checked_at = sys.getallocatedblocks(), clock()
        while True:
            if clock() - checked_at >= full_every_s:
                blocks, checked_at = sys.getallocatedblocks(), clock()
                has_grown = blocks > GROWTH_MAX * live_blocks
                if block_s * blocks <= pause_max_s() or (has_grown and is_follower()):
                    block_s, live_blocks = _collect_all(), sys.getallocatedblocks()
            await _collect_young(next_turn)
            gc.freeze()
    finally:
        gc.unfreeze()
        gc.set_threshold(*before)


def _collect_all() -> float:
    """Collect all garbage and return the seconds per allocated block, which predict the next pause."""
    blocks, begun_s = sys.getallocatedblocks(), time.thread_time()
    gc.unfreeze()
    gc.collect()
    gc.freeze()
    return (time.thread_time() - begun_s) / max(1, blocks)


async def _collect_young(next_turn: Callable[[], Awaitable[None]]) -> None:
    """Collect while the process works, until the survivors should be frozen.

    The collector's own counts miss new objects that replace frozen ones, so this goes by CPU time.
    """
    clock = asyncio.get_running_loop().time
    due_s, collected_s = clock() + FREEZE_EVERY_S, time.thread_time()
    while True:
        await asyncio.sleep(aligned_s(LOOK_EVERY_S))
        if clock() >= due_s or time.thread_time() - collected_s >= COLLECT_AFTER_S:
            await next_turn()
            began_s = time.thread_time()
            gc.collect()
            collected_s = time.thread_time()
            if clock() >= due_s or collected_s - began_s >= FREEZE_ABOVE_S:
                return


@contextlib.contextmanager
def without_cycles() -> Iterator[None]:
    """Freeze what the block makes without collecting it. It must neither wait nor make reference cycles.

    Collecting the copy of a large table takes several times as long as making it.
    """
    if not gc.isenabled() or gc.get_threshold()[0] != THRESHOLDS[0]:  # nobody would unfreeze it
        yield
        return
    gc.collect()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def copy_of(rows: Iterable[T]) -> list[T]:
    """Copy a table's rows for a pass in slices."""
    if length_hint(rows) < LARGE_COPY_ROWS:
        return list(rows)
    with without_cycles():
        return list(rows)
