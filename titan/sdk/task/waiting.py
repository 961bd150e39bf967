"""One wait of a client. Outside of tasks it is a time-out and nothing else.

Inside of one it lends the slot (`lending.py`). In a task that may be suspended, and so runs again from its
beginning, its deadline and its outcome are steps: the code finds each earlier wait as it left it.
In other tasks, a timeout is an observation: see `history.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from titan.api.steps import DEADLINE_OF, WAIT_FOR
from titan.api.waits import Wait
from titan.ids import AttemptId
from titan.limits import (
    CATCH_UP_WAIT_S,
    FIRST_LOOK_S,
    LEND_AFTER_JOBS_S,
    LEND_AFTER_LOCK_S,
    LEND_AFTER_S,
    RESUMED_LOOK_S,
)
from titan.sdk.task.context import MAY_SUSPEND, current_step, identity, shared_by, task_attempt
from titan.sdk.task.lending import Lender
from titan.sdk.transport.thread_loop import BLOCKS_MAIN

if TYPE_CHECKING:
    from titan.api.effects import Effect
    from titan.sdk.cluster import Cluster
    from titan.sdk.task.history import History
    from titan.sdk.task.steps import Doing, Steps

_LENDS: Final = "TITAN_LEND"  # 1 from workers that can; a job that keeps its slot declares 0
_NAME_CHARS: Final = 60


class Waiting:
    """A wait for `what`, which its owner keeps up to date. `is_known`: an earlier attempt got `value`."""

    def __init__(self, what: Wait, timeout_s: float | None, lender: Lender | None) -> None:
        self.what = what
        self.began_s = time.monotonic()
        self.may_suspend = lender is not None and MAY_SUSPEND.get() == lender.attempt
        self.suspend_after_s: float | None = None  # in place of the task's own setting
        # Otherwise other code may end the wait, such as `asyncio.wait_for` or the main thread.
        self.blocks_task = BLOCKS_MAIN.get()
        self.blocker: Callable[[], Wait | None] = lambda: None  # what blocks the task by now
        self.is_known = False
        self.value: Any = None
        self.note_timeout: Callable[[], None] | None = None
        self._until_s = math.inf if timeout_s is None else self.began_s + timeout_s
        self._lender = lender
        self.stopping: History | None = None  # of a task that has to clean up instead of waiting
        self._step: tuple[Steps, Doing] | None = None
        self._first_look: asyncio.Timeout | None = None

    @property
    def left_s(self) -> float:
        """Until its time-out."""
        return self._until_s - time.monotonic()

    @property
    def grace_s(self) -> float:
        """How long it lasts before the slot is lent."""
        if self.what.run:
            return LEND_AFTER_JOBS_S
        return LEND_AFTER_LOCK_S if self.what.lock else LEND_AFTER_S

    def lend_now(self) -> None:
        """The task is blocked, and what it waits for has no slot."""
        if self._lender is not None:
            self._lender.skip_grace(self)

    def got_lock(self, claim: str) -> None:
        """A background thread can release its lock while the task waits, so that is no deadlock."""
        if self._lender is not None and not self.blocks_task:
            shared_by(self._lender.attempt).background_locks.add(claim)

    def narrow(self, **fields: Any) -> None:
        """Say what is still waited for."""
        self.what = msgspec.structs.replace(self.what, **fields)

    def has_looked(self) -> None:
        """The cluster has answered "not yet". Until then, even a timeout of 0 waits for a run or key."""
        timeout, self._first_look = self._first_look, None
        if timeout is not None and not timeout.expired():
            timeout.reschedule(asyncio.get_running_loop().time() + self.left_s)

    @contextlib.asynccontextmanager
    async def lending(self) -> AsyncIterator[None]:
        """The block does the waiting. Raises `TimeoutError`; getting the slot back does not count."""
        is_sleep = self.what == Wait()
        if self.what.signal or (is_sleep and self.is_kept):
            await self._stop_if_due()
        elif (
            self.stopping is not None and not is_sleep
        ):  # Nothing records that such a wait has ended.
            self._until_s = min(self._until_s, time.monotonic() + CATCH_UP_WAIT_S)
            self.may_suspend = False  # Each resumption would begin that time anew.
        if self._lender is not None:
            self._lender.begin(self)
        try:
            left_s = self.left_s
            is_short = left_s < FIRST_LOOK_S and bool(self.what.run or self.what.key)
            left_s = FIRST_LOOK_S if is_short else left_s
            try:
                async with asyncio.timeout(None if left_s == math.inf else left_s) as timeout:
                    self._first_look = timeout if is_short else None
                    yield
            finally:
                self._first_look = None
                if self._lender is not None:
                    await self._lender.end(self)
        except TimeoutError:
            if not is_sleep:
                await self._stop_if_due()
            if self.note_timeout is not None:
                self.note_timeout()
            await self._record([])
            raise

    async def _stop_if_due(self) -> None:
        if self.stopping is not None:
            from titan.sdk.task.catching_up import catch_up

            await catch_up(self.stopping, since_s=self.began_s, is_main=self.blocks_task)
            self.stopping.stop()

    @property
    def is_kept(self) -> bool:
        """Whether later attempts are to find its outcome."""
        return self._step is not None

    async def keep(self, value: Any, *, together: Effect | None = None) -> None:
        """Leave an outcome for later attempts that they could not look up again."""
        await self._record([value], together=together)

    async def _record(self, outcome: list[Any], *, together: Effect | None = None) -> None:
        if self._step is not None:
            steps, doing = self._step
            await steps.end(doing, outcome, together=together)

    async def look_back(self, steps: Steps) -> None:
        """Go on where earlier attempts were. Raises `TimeoutError` when one of them did."""
        what, is_sleep = self.what, self.what == Wait()
        name = "sleep" if is_sleep else f"{WAIT_FOR}{what}"[:_NAME_CHARS]
        doing = await steps.begin(name, wait, (what.run, str(what)), {})
        if doing.is_known and not doing.value:
            raise TimeoutError
        if doing.is_known:
            self.is_known, self.value = True, doing.value[0]
            return
        self._step = steps, doing
        if self._until_s == math.inf:
            return
        deadline = await steps.begin(DEADLINE_OF + name, wait, (doing.key,), {})
        if deadline.is_known:
            # What came in time counts, however long the job has waited for a worker since.
            left_s = max(deadline.value - time.time(), 0 if is_sleep else RESUMED_LOOK_S)
            self._until_s = time.monotonic() + left_s
        else:
            await steps.end(deadline, time.time() + self.left_s)


def wait() -> Any:
    """Stands as the function of the steps that waits are. Its name is in their records."""


class Waits:
    """The waits of a client. A function's process is one attempt after the other."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._lender: Lender | None = None
        self._steps: Steps | None = None

    def released_lock(self, claim: str) -> None:
        """Undo `Waiting.got_lock`."""
        if self._lender is not None and self._lender.attempt == self._cluster.attempt:
            shared_by(self._lender.attempt).background_locks.discard(claim)

    def _own_lender(self) -> Lender | None:
        attempt = AttemptId(task_attempt())
        if not attempt or os.environ.get(_LENDS) != "1":
            return None
        if self._lender is None or self._lender.attempt != attempt:
            self._lender, self._steps = Lender(self._cluster, attempt), None
        return self._lender

    def unrecorded(self, what: Wait) -> Waiting:
        """A wait that may end before `what` happens: it lends the slot, but never suspends the task."""
        waiting = Waiting(what, None, self._own_lender())
        waiting.may_suspend = waiting.blocks_task = False
        return waiting

    async def begin(self, what: Wait, timeout_s: float | None = None) -> Waiting:
        """Raises `TimeoutError` when the same wait of an earlier attempt has."""
        attempt, lender = task_attempt(), self._own_lender()
        waiting = Waiting(what, timeout_s, lender)
        if lender is not None and shared_by(attempt).suspend_after_s < math.inf and not what.lock:
            from titan.sdk.task.steps import Steps

            self._steps = self._steps or Steps(self._cluster, identity())
            under_way = shared_by(attempt).doing
            under_way.add(waiting)  # suspended now, the job would not be resumed for this wait
            try:
                await waiting.look_back(self._steps)
            finally:
                under_way.discard(waiting)
        elif attempt and timeout_s is not None and what != Wait():
            from titan.sdk.task.call_order import current_order

            if (order := current_order()) is not None:
                await order.load(self._cluster)
                waiting.note_timeout = order.history.begin_wait(f"{what.run} {what}")
        has_records = attempt and (waiting.is_kept or shared_by(attempt).recorded_steps)
        if has_records and identity().number > 1 and not current_step.get():
            waiting.stopping = await self._history_if_stopping()
        return waiting

    async def _history_if_stopping(self) -> History | None:
        from titan.sdk.task.call_order import current_order

        if (order := current_order()) is None:
            return None
        await order.load(self._cluster)
        return order.history if order.history.must_stop else None
