"""The steps of a worker restart: recording attempts, handing them over, and adopting them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from titan.exec.core_events import Adopted, Event
from titan.exec.handover.records import Record, ResultRecord
from titan.exec.lifecycle.execution import Stage
from titan.exec.parts import WorkerParts
from titan.ids import AttemptId
from titan.wire.messages import Restarting

log = logging.getLogger(__name__)

_RECORD_PERIOD_S: Final = 0.5  # shorter jobs cost nothing extra, and rerun after a crash
_SETTLE_TIMEOUT_S: Final = 10.0  # for processes that are just being started
_SETTLE_POLL_S: Final = 0.02


class Handover:
    """Leaves the running attempts to the next worker process, and takes over those of the last."""

    def __init__(self, parts: WorkerParts, *, feed: Callable[[Event], None]) -> None:
        self._parts = parts
        self._config, self._core, self._wardens = parts.config, parts.core, parts.wardens
        self._folder = parts.data.wardens  # of the wardens' sockets
        self._feed = feed

    def adopt(self, records: Sequence[Record], *, check_output: Callable[[], object]) -> None:
        """Take over the attempts, and finish those that ended while no worker ran."""
        for record in records:
            self._parts.runner.adopt(record)
            self._feed(Adopted(order=record.order, status=record.status))
        check_output()
        processes = {record.process.key: record.process for record in records if record.process}
        for process in processes.values():
            if process.exit is not None:
                self._wardens.on_exited(process.key, process.exit)
        if records:
            log.info("adopted %d attempts from the previous worker process", len(records))
        self._wardens.linger(self._config.restart_ms if self._config.keep_jobs else 0)

    async def keep_recording(self) -> None:
        """Keep the wardens' records current, so that jobs also survive a crash. Runs until cancelled."""
        self.listen()
        while not self._wardens.is_detached:
            self._wardens.keep(self._records())
            await asyncio.sleep(_RECORD_PERIOD_S)

    def listen(self) -> bool:
        """Make the warden reachable for the next worker process. Returns whether that worked."""
        try:
            self._wardens.listen(self._folder)
        except OSError as error:
            log.error("jobs cannot survive a restart: no socket in %s: %s", self._folder, error)
            return False
        return True

    async def settle(self) -> None:
        """Stop starting attempts, and wait for those that are between two states."""
        self._feed(Restarting())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_SETTLE_TIMEOUT_S):
                while not self._core.may_hand_over():
                    if self._core.is_restarting:
                        self._parts.executions.cancel(Stage.PREPARING)
                    await asyncio.sleep(_SETTLE_POLL_S)

    def detach(self) -> tuple[AttemptId, ...]:
        """Leave the running attempts to the wardens. Returns their ids."""
        wardens = self._wardens
        wardens.keep(self._records())
        wardens.linger(self._config.restart_ms)
        wardens.detach()
        # The next worker process judges the remaining exits, and must find their files unchanged.
        self._parts.executions.cancel(Stage.RUNNING, Stage.JUDGING)
        for process in self._parts.functions.processes.values():
            if process.order.process:  # Only their ends are repeated for the next worker process.
                process.receive_rest()
        self._parts.functions.close()
        log.info(
            "left %d attempts running; they are killed unless a worker starts within %g s",
            len(wardens.kept),
            self._config.restart_ms / 1000,
        )
        return tuple(wardens.kept)

    def _records(self) -> Iterator[Record]:
        for attempt, status in self._core.statuses().items():
            order, execution = self._core.order(attempt), self._parts.executions.by_id[attempt]
            process, result = execution.executor.record(execution), None
            if execution.value is not None and execution.end is not None:
                result = ResultRecord(end=execution.end, file=execution.value.name)
            if order is not None and (process or result):
                # The inputs are in place. Without `checkpoint`, the next worker publishes what it finds.
                order = msgspec.structs.replace(
                    order, inputs={}, results=(), checkpoint=None, rank_checkpoints={}
                )
                yield Record(
                    order=msgspec.structs.replace(order, credentials=execution.order.credentials),
                    status=status,
                    gpus=execution.gpus,
                    process=process,
                    result=result,
                    is_of_named_user=self._parts.isolation.is_named(execution.user),
                    seat=user.seat if (user := execution.process.user) else 0,
                )
