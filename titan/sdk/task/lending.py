"""While a task waits its slot is lent; it has it back before the waiting code goes on.

All waits of one client share one loan. Other clients and processes of the attempt may take the slot back
at any time: the cluster counts the returns, and whoever still waits lends again.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import sys
import time
from itertools import islice
from typing import TYPE_CHECKING, Final

from titan.api.waits import CountReturns, LendSlot, RecallSlot, SuspendAttempt, Wait
from titan.common.backoff import Backoff
from titan.common.user_log import warn
from titan.errors import Conflict, TitanError, UnknownOutcome
from titan.ids import AttemptId
from titan.limits import (
    LEND_AGAIN_LAST_S,
    LEND_AGAIN_S,
    RESUMED_LOOK_S,
    SUSPENDED_MS_MAX,
    WAITS_MAX,
)
from titan.sdk.task.context import shared_by
from titan.sdk.task.foreground import is_foreground
from titan.spec.call_marks import FOLDER_VARIABLE

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster
    from titan.sdk.task.waiting import Waiting

_BUSY: Final = 0.2  # of a core: a process whose other threads use more is working, not waiting
_log = logging.getLogger(__name__)


class Lender:
    """The waits of one client in one attempt."""

    def __init__(self, cluster: Cluster, attempt: AttemptId) -> None:
        self.attempt = attempt
        self._cluster = cluster
        self._shared = shared_by(attempt)
        self._waits: dict[Waiting, None] = {}
        self._task: asyncio.Task[None] | None = None
        self._turn = asyncio.Lock()  # a recall must not overtake a loan that is on its way
        self._is_lent = False
        self._is_in_grace = False  # `_task` has not asked the cluster for anything yet
        self._was_refused = False
        self._stays = False  # it is never suspended

    def begin(self, waiting: Waiting) -> None:
        """One more wait."""
        self._waits[waiting] = None
        self._shared.waits.add(waiting)
        self._start()

    async def end(self, waiting: Waiting) -> None:
        """The wait is over, in whatever way. Returns when the slot is the task's."""
        del self._waits[waiting]
        self._shared.waits.discard(waiting)
        async with self._turn:
            if self._task is not None:
                self._task.cancel()
                self._task = None
            try:
                if self._is_lent:
                    await self._recall()
            finally:
                self._start()

    def skip_grace(self, waiting: Waiting) -> None:
        """Lend the slot without watching first whether the task is idle."""
        if waiting in self._waits and self._task is not None and self._is_in_grace:
            self._task.cancel()
            self._task = None
            self._start(is_idle=True)

    def _start(self, *, is_idle: bool = False) -> None:
        if self._task is None and self._waits:
            self._is_in_grace = not is_idle
            lending = self._lend(is_idle=is_idle)
            self._task = self._cluster.beside(lending, name=f"loan of {self.attempt}")

    async def _recall(self) -> None:
        with contextlib.suppress(Conflict):  # superseded: its next write says so
            await self._returned(await self._cluster.write(RecallSlot(), attempt=self.attempt))
        self._is_lent = False

    async def _returned(self, times: int) -> None:
        """Until the attempt has had its slot back so often, or has ended."""
        counts = self._cluster.follow(CountReturns(attempt=self.attempt), int | None)  # type: ignore[arg-type]
        async with contextlib.aclosing(counts):
            async for count in counts:
                if count is None or count >= times:
                    return

    async def _lend(self, *, is_idle: bool) -> None:
        """Never gives up: a slot that stays taken may be the one that ends the wait."""
        retries = 0
        while self._waits:
            if not (is_idle or await _is_idle_for(min(one.grace_s for one in self._waits))):
                continue
            is_idle = self._is_in_grace = False
            try:
                if await self._may_lend():
                    await self._lend_once()
                    continue
            except TitanError as error:
                self._was_refused = True
                _log.debug("the task keeps its slot while waiting: %s", error)
            await asyncio.sleep(Backoff(LEND_AGAIN_S, cap=LEND_AGAIN_LAST_S).delay(retries))
            retries += 1

    async def _may_lend(self) -> bool:
        """Tell whether the attempt can lend its slot. A call assumes so until a loan is refused."""
        if FOLDER_VARIABLE in os.environ and not self._was_refused:
            return True
        query = CountReturns(attempt=self.attempt)
        return await self._cluster.read(query, int | None) is not None  # type: ignore[arg-type]

    async def _lend_once(self) -> None:
        """Until another part of the task has taken the slot back."""
        await self._suspend_if_due()
        async with self._turn:
            if not self._waits:
                return None
            was_lent, self._is_lent = self._is_lent, True  # also when the answer is lost
            try:
                command = self._loan()
                times = await self._cluster.write(command, attempt=self.attempt)
            except TitanError as error:
                self._is_lent = was_lent or isinstance(error, UnknownOutcome)
                raise
        while True:
            due_s = self._suspends_in_s()
            try:
                async with asyncio.timeout(None if due_s == math.inf else max(due_s, LEND_AGAIN_S)):
                    return await self._returned_or_blocked(times + 1, command)
            except TimeoutError:
                await self._suspend_if_due()

    async def _returned_or_blocked(self, times: int, told: LendSlot) -> None:
        """The task may come to wait for a call only after it has lent its slot for another."""
        returned = asyncio.ensure_future(self._returned(times))
        try:
            while not (await asyncio.wait([returned], timeout=LEND_AGAIN_S))[0]:
                if any(one.blocker() for one in self._waits) and self._loan() != told:
                    return
            returned.result()
        finally:
            returned.cancel()

    def _loan(self) -> LendSlot:
        waits = tuple(one.blocker() or one.what for one in islice(self._waits, WAITS_MAX))
        return LendSlot(waits=waits, is_endless=self._is_endless())

    def _is_endless(self) -> bool:
        """Whether the task can continue only once one of the waits that it names has ended."""
        return (
            len(self._shared.waits) == len(self._waits) <= WAITS_MAX
            and any(one.blocks_task or one.blocker() for one in self._waits)
            and all(one.left_s == math.inf for one in self._waits)
            and not self._shared.background_locks
            and is_foreground()
        )

    def _told(self) -> tuple[Wait, ...]:
        return tuple(one.what for one in islice(self._waits, WAITS_MAX))

    def _suspends_in_s(self) -> float:
        def due_s(waiting: Waiting) -> float:
            own_s = waiting.suspend_after_s
            return waiting.began_s + (self._shared.suspend_after_s if own_s is None else own_s)

        return max(map(due_s, self._waits), default=math.inf) - time.monotonic()

    def _has_unrecorded_order(self) -> bool:
        """Such a task might take another path when it resumes, so it waits in its process."""
        from titan.sdk.task.call_order import current_order
        from titan.sdk.task.history import UNRECORDED_ORDER

        if not self._stays and (order := current_order()) and order.history.unrecorded_orders:
            self._stays = True
            warn("not_suspended", f"not suspended, since {UNRECORDED_ORDER}", once=False)
        return self._stays

    async def _record_observations(self) -> None:
        from titan.sdk.task.call_order import current_order

        if (order := current_order()) is not None:
            order.history.before_suspension()
            await order.history.flush(self._cluster)

    async def _suspend_if_due(self) -> None:
        """Only when these waits are all that the task does: a step under way would be paid for twice."""
        async with self._turn:
            is_all = len(self._shared.waits) == len(self._waits) <= WAITS_MAX
            if self._suspends_in_s() > 0 or self._shared.doing or not is_all:
                return
            if not any(one.may_suspend for one in self._waits):
                return  # only background threads wait
            left_ms = min(one.left_s for one in self._waits) * 1000
            if left_ms <= RESUMED_LOOK_S * 1000:
                return  # it would be given as much again each time that it is resumed
            if self._has_unrecorded_order():
                return
            within_ms = 0 if left_ms > SUSPENDED_MS_MAX else math.ceil(left_ms)
            _flush()
            await self._record_observations()
            command = SuspendAttempt(waits=self._told(), within_ms=within_ms)
            if await self._cluster.write(command, attempt=self.attempt):
                await (
                    asyncio.Event().wait()
                )  # with the turn, so that no wait ends before the process


async def _is_idle_for(span_s: float) -> bool:
    """A thread that watches a key beside one that computes gives nothing away."""
    before_s = time.process_time() - time.thread_time()
    await asyncio.sleep(span_s)
    return time.process_time() - time.thread_time() - before_s < _BUSY * span_s


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError, AttributeError):  # closed or replaced
            stream.flush()
