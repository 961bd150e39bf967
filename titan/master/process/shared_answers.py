"""Lets callers share answers that take a pass over a large state. A small state is read anew each time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from titan import limits
from titan.fsm.state.model import State

T = TypeVar("T")


@dataclass
class _Shared(Generic[T]):
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    answer: T | None = None
    expires_s: float = 0.0


class SharedAnswers(Generic[T]):
    """Recent answers by key. A key must include everything that decides what its caller may see."""

    def __init__(self) -> None:
        self._by_key: dict[Hashable, _Shared[T]] = {}  # the least recently used first

    async def get(self, key: Hashable, compute: Callable[[], Awaitable[T]], *, state: State) -> T:
        """Return a recent answer, wait for one that is being computed, or compute it."""
        rows = len(state.runs) + len(state.schedules)
        if rows <= limits.FRESH_ANSWER_ROWS_MAX:
            return await compute()
        shared = self._by_key[key] = self._by_key.pop(key, _Shared[T]())
        if len(self._by_key) > limits.SHARED_ANSWERS_MAX:
            del self._by_key[next(iter(self._by_key))]
        now_s = asyncio.get_running_loop().time
        asked_s = now_s()
        async with shared.lock:
            if shared.answer is None or asked_s >= shared.expires_s:
                shared.answer = await compute()
                periods = max(1, rows / limits.SHARED_ANSWER_ROWS)
                shared.expires_s = now_s() + periods * limits.SHARED_ANSWER_S
            return shared.answer
