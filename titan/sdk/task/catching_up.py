"""Holds a new step back until the replay has reached everything that earlier attempts recorded.

Two kinds of attempt need that. One with new code must show that it replays before it has any effect. One
that has to clean up must get back to where it was stopped, and is then unwound by `TaskCancelled`.
Concurrent code may still be on its way, so the step waits for as long as the replay makes progress.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

from titan.limits import CATCH_UP_POLL_S, CATCH_UP_REST_S, CATCH_UP_WAIT_S
from titan.sdk.task.history import History
from titan.sdk.task.turns import _pause


class _Behind(Exception):
    """Makes an awaited step wait in its own event loop, and not in one of the few record threads."""


async def catch_up(
    history: History, *, since_s: float, is_main: bool, is_awaited: bool = False
) -> None:
    """Return once the replay has caught up, or will not. `since_s`: when the caller began to wait."""
    rest_s = CATCH_UP_REST_S if history.must_stop and not is_main else 0.0

    def is_behind() -> bool:
        return (
            history.may_catch_up(is_main=is_main) or time.monotonic() < history.reached_s + rest_s
        )

    await hold_while(is_behind, history, since_s=since_s, is_awaited=is_awaited)


async def hold_while(
    is_behind: Callable[[], bool], history: History, *, since_s: float, is_awaited: bool
) -> None:
    """Return once the condition is false, or the replay has stopped making progress."""
    while is_behind():
        if time.monotonic() - max(since_s, history.reached_s) > CATCH_UP_WAIT_S:
            return
        if is_awaited:
            raise _Behind
        await asyncio.sleep(CATCH_UP_POLL_S)


async def recall_awaited(recall: Callable[[], Awaitable[object]]) -> object:
    """Repeat the recall of an awaited step until `catch_up` lets it pass."""
    while True:
        try:
            return await recall()
        except _Behind:
            pass
        await _pause(CATCH_UP_POLL_S)
