"""Request priorities: an overloaded master makes submissions and reads wait for their turn.

Consensus, heartbeats and results never pass through here. They come first because the other requests
are released only as fast as keeps the turns of the event loop short.
"""

from __future__ import annotations

import asyncio
import enum
import math
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from titan.api.attention import GetAttention
from titan.api.commands import decode_client_command
from titan.api.coordination import KvGet
from titan.api.queries import decode_query
from titan.api.rules import Growth
from titan.errors import Unavailable
from titan.limits import OVERLOAD_WAIT_S, OVERLOAD_WAITING_MAX
from titan.wire.messages import AskFleet, DescribeJob, ExplainJob, Message, Read, Write

_PAUSE_S: Final = 0.002  # between batches
_SLOW_BATCH_S: Final = 0.15
_BATCH_MIN: Final = 8
_READ_SHARE: Final = 8  # one request in so many is a read, so that reads never stop altogether
_REPORTED_S: Final = 15.0  # after the last refusal


class Priority(enum.Enum):
    """The kinds of requests that can wait, most urgent first."""

    SUBMISSION = enum.auto()
    READ = enum.auto()


def priority_of(message: Message) -> Priority | None:
    """Return the priority of a request, or None if it must not wait."""
    with suppress(msgspec.DecodeError):  # Serving the request reports the error.
        if isinstance(message, Write) and not message.attempt:
            is_new_work = decode_client_command(message.command).growth is Growth.NEW
            return Priority.SUBMISSION if is_new_work else None
        if isinstance(message, Read):
            # Followers confirm their state by reading a key, and attention names the overload.
            is_urgent = isinstance(decode_query(message.query), KvGet | GetAttention)
            return None if is_urgent else Priority.READ
    return Priority.READ if isinstance(message, AskFleet | DescribeJob | ExplainJob) else None


class Admission:
    """Queues requests while `is_stalling` holds, and releases them in batches."""

    def __init__(self, is_stalling: Callable[[], bool]) -> None:
        self._is_stalling = is_stalling
        self._loop = asyncio.get_running_loop()
        self._queues = {
            priority: deque[tuple[float, asyncio.Future[bool]]]() for priority in Priority
        }
        self._batch = _BATCH_MIN
        self._is_releasing = False
        self._refused_s = -math.inf

    @property
    def is_pacing(self) -> bool:
        """Return whether new requests must wait."""
        return self._is_stalling() or (self._is_releasing and any(self._queues.values()))

    @property
    def is_refusing(self) -> bool:
        """Return whether a request was refused recently."""
        return self._loop.time() - self._refused_s < _REPORTED_S

    async def wait(self, priority: Priority) -> None:
        """Wait until the request may be served. Raises `Unavailable`, which every client retries."""
        if not self.is_pacing:
            return
        if len(queue := self._queues[priority]) < OVERLOAD_WAITING_MAX:
            is_admitted: asyncio.Future[bool] = self._loop.create_future()
            queue.append((self._loop.time() + OVERLOAD_WAIT_S, is_admitted))
            if not self._is_releasing:
                self._release()
            if await is_admitted:
                return
        self._refused_s = self._loop.time()
        raise Unavailable("this master is overloaded", hint="try again later; see `titan status`")

    def _release(self) -> None:
        reserved = min(len(self._queues[Priority.READ]), self._batch // _READ_SHARE)
        count = self._take(Priority.SUBMISSION, count_max=self._batch - reserved)
        count += self._take(Priority.READ, count_max=self._batch - count)
        self._is_releasing = count > 0
        if count:
            self._loop.call_later(_PAUSE_S, self._after_batch, self._loop.time(), count)

    def _take(self, priority: Priority, *, count_max: int) -> int:
        """Admit the oldest requests, refuse the overdue ones behind them, and count the admitted."""
        queue, now_s, count = self._queues[priority], self._loop.time(), 0
        while queue and (count < count_max or queue[0][0] <= now_s):
            _, is_admitted = queue.popleft()
            if not is_admitted.cancelled():
                is_admitted.set_result(count < count_max)
                count = min(count + 1, count_max)
        return count

    def _after_batch(self, began_s: float, count: int) -> None:
        if self._loop.time() - began_s > _SLOW_BATCH_S:
            self._batch = max(_BATCH_MIN, self._batch // 2)
        elif count == self._batch:
            self._batch += self._batch // 8
        self._release()
