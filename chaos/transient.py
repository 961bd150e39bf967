"""The scenario `transient`: graphs of calls with transient results, while workers and leaders are killed.

Every result must equal what the same functions return in this process. No call has retries to spend.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections.abc import Callable
from typing import Any, Final

from chaos.faults.base import World
from chaos.faults.catalog import FAULTS
from titan.sdk import AsyncClient, pipeline, task

SECONDS: Final = 90
WIDTH, DEPTH = 4, 6
VALUE_BYTES: Final = 1 << 20
LINK_BYTES: Final = 8 << 20  # the smallest input that its last consumer takes over
CALL_S: Final = 0.2
END_TIMEOUT_S: Final = 120
_OTHER_FAULTS: Final = ("kill-worker", "restart-worker", "kill-leader")
_Function = Callable[..., Any]


def mix(name: str, *parts: bytes) -> bytes:
    """A large value that depends on every byte of its arguments."""
    return hashlib.shake_128(b"".join((name.encode(), *parts))).digest(VALUE_BYTES)


def slow_mix(name: str, *parts: bytes) -> bytes:
    """The same, long enough for a fault to hit it."""
    time.sleep(CALL_S)
    return mix(name, *parts)


def stretch(*parts: bytes) -> bytes:
    """A value so large that the next call writes its own over it."""
    return mix("", *parts) * (LINK_BYTES // VALUE_BYTES)


def summary(*parts: bytes) -> str:
    """The stored result of a graph."""
    return hashlib.sha256(b"".join(parts)).hexdigest()


def graph(number: int, step: _Function, link: _Function, last: _Function) -> Any:
    """Layers in which each call takes two results of the layer before, and then a chain."""
    layer = [step(f"{number}.{n}") for n in range(WIDTH)]
    for _ in range(DEPTH):
        layer = [step("", layer[n], layer[n - 1]) for n in range(WIDTH)]
    for _ in range(DEPTH):
        layer = [link(*layer)]
    return last(*layer)


async def play(world: World) -> None:
    """Run graphs one after the other under faults, and compare their results."""
    until_s = time.monotonic() + SECONDS
    faults = asyncio.create_task(_inject(world, until_s), name="faults")
    runs = recomputed = 0
    try:
        async with AsyncClient(list(world.cluster.addresses)) as client:
            while time.monotonic() < until_s:
                runs += 1
                recomputed += await _check_one(world, client, runs)
    finally:
        await faults
    world.recorder.event("transient", runs=runs, recomputed=recomputed)
    if not recomputed:
        world.broken("transient results are recomputed", "no fault has destroyed a result")


async def _check_one(world: World, client: AsyncClient, number: int) -> int:
    """Returns how many results were recomputed."""
    with pipeline("transient", transient=True) as calls:
        node = graph(number, *map(task(retries=0), (slow_mix, stretch, summary)))
    run = await client.submit_pipeline(calls)
    world.recorder.event("transient-run", run=run.id)
    state = await run.wait(END_TIMEOUT_S)
    jobs = await run.jobs()
    seen = await run.result(node) if state == "COMPLETED" else state
    if seen != await asyncio.to_thread(graph, number, mix, stretch, summary):
        reasons = [f"{job.id}: {job.reason}" for job in jobs if job.state == "FAILED"]
        world.broken("results equal those of a single process", f"{run.id}: {seen}", *reasons)
    return sum(max(0, sum(not one.cause for one in job.history) - 1) for job in jobs)


async def _inject(world: World, until_s: float) -> None:
    """Every second fault destroys a worker's files."""
    is_loss = True
    while time.monotonic() < until_s:
        await asyncio.sleep(world.rng.uniform(2.0, 5.0))
        name = "wipe-worker" if is_loss else world.rng.choice(_OTHER_FAULTS)
        world.recorder.event("fault", name=name, phase="drawn", target="")
        injected = await FAULTS[name].inject(world)
        world.recorder.event("fault", name=name, phase="begin", target=injected.target)
        await asyncio.sleep(world.rng.uniform(*FAULTS[name].hold_s))
        await injected.heal()
        world.recorder.event("fault", name=name, phase="end", target=injected.target)
        is_loss = not is_loss
