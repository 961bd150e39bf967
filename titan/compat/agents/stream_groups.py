"""pydantic-ai groups a stream's events by time. What its reader does depends on those groups."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Any

from pydantic_ai import _utils

from titan.compat.agents.agent_work import AgentRun


def record_groups(runs: Mapping[str | None, AgentRun]) -> None:
    """Notes their sizes in `AgentRun.groups`, or repeats those of a replayed stream."""
    usual = _utils.group_by_temporal

    @contextlib.asynccontextmanager
    async def grouped(events: Any, interval: float, sizes: Iterable[int]) -> AsyncIterator[Any]:
        async with usual(events, interval if isinstance(sizes, list) else None) as groups:
            yield _noted(groups, sizes) if isinstance(sizes, list) else _repeated(groups, sizes)

    def group(events: Any, interval: float | None) -> Any:
        ctx = getattr(sys._getframe(1).f_locals.get("self"), "_run_ctx", None)
        run = runs.get(ctx.run_id) if ctx else None
        if run is None or interval is None or run.groups == ():
            return usual(events, interval)
        if isinstance(run.groups, tuple):
            run.groups = iter(run.groups)  # a second reader continues where the first has stopped
        return grouped(events, interval, run.groups)

    vars(_utils).update(group_by_temporal=group)


async def _noted(groups: Any, sizes: list[int]) -> AsyncIterator[list[Any]]:
    async for one in groups:
        sizes.append(len(one))
        yield one


async def _repeated(singles: Any, sizes: Iterable[int]) -> AsyncIterator[list[Any]]:
    left, group = iter(sizes), []
    size = next(left, 1)
    async for one in singles:
        group += one
        if len(group) >= size:
            yield group
            group, size = [], next(left, 1)
    if group:
        yield group
