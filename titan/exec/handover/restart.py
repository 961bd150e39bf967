"""The steps of a worker restart: recording attempts, handing them over, and adopting them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from titan.exec.config import WorkerConfig
from titan.exec.core import WorkerCore
from titan.exec.core_events import Adopted, Event
from titan.exec.handover.records import Record
from titan.exec.host.gpu_cards import GpuCards
from titan.exec.runner import Runner
from titan.ids import AttemptId
from titan.wire.messages import Restarting

log = logging.getLogger(__name__)

_RECORD_PERIOD_S: Final = 0.5  # shorter jobs cost nothing extra, and rerun after a crash
_SETTLE_TIMEOUT_S: Final = 10.0  # for processes that are just being started
_SETTLE_POLL_S: Final = 0.02


@dataclass(frozen=True, kw_only=True)
class Handover:
    """See the module."""

    core: WorkerCore
    runner: Runner
    cards: GpuCards
    config: WorkerConfig
    folder: Path  # of the wardens' sockets
    feed: Callable[[Event], None]

    def adopt(self, records: Sequence[Record], *, check_output: Callable[[], object]) -> None:
        """Take over the attempts, and finish those that ended while no worker ran."""
        for record in records:
            self.cards.adopt(record.order.attempt, record.gpus)
            self.runner.adopt(record)
            self.feed(Adopted(order=record.order, status=record.status))
        check_output()
        for process in (record.process for record in records):
            if process is not None and process.exit is not None:
                exit_code, duration_us, log_bytes, cpu_us, memory_kb = process.exit
                self.runner.on_exited(
                    process.key,
                    exit_code=exit_code,
                    duration_us=duration_us,
                    log_bytes=log_bytes,
                    cpu_us=cpu_us,
                    memory_kb=memory_kb,
                )
        if records:
            log.info("adopted %d attempts from the previous worker process", len(records))
        self.runner.wardens.linger(self.config.restart_ms if self.config.keep_jobs else 0)

    async def keep_recording(self) -> None:
        """Keep the wardens' records current, so that jobs also survive a crash. Runs until cancelled."""
        self.listen()
        while not self.runner.wardens.is_detached:
            self.runner.wardens.keep(self._records())
            await asyncio.sleep(_RECORD_PERIOD_S)

    def listen(self) -> bool:
        """Make the warden reachable for the next worker process. Returns whether that worked."""
        try:
            self.runner.wardens.listen(self.folder)
        except OSError as error:
            log.error("jobs cannot survive a restart: no socket in %s: %s", self.folder, error)
            return False
        return True

    async def settle(self) -> None:
        """Stop starting attempts, and wait for those that are between two states."""
        self.feed(Restarting())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_SETTLE_TIMEOUT_S):
                while not self.core.may_hand_over():
                    if self.core.is_restarting:
                        self.runner.stop_preparing()
                    await asyncio.sleep(_SETTLE_POLL_S)

    def detach(self) -> tuple[AttemptId, ...]:
        """Leave the running attempts to the wardens. Returns their ids."""
        wardens = self.runner.wardens
        wardens.keep(self._records())
        wardens.linger(self.config.restart_ms)
        self.runner.detach()
        log.info(
            "left %d attempts running; they are killed unless a worker starts within %g s",
            len(wardens.kept),
            self.config.restart_ms / 1000,
        )
        return tuple(wardens.kept)

    def _records(self) -> Iterator[Record]:
        for attempt, status in self.core.statuses().items():
            order = self.core.order(attempt)
            process, result = self.runner.record(attempt)
            if order is not None and (process or result):
                # The inputs are in place. Without `checkpoint`, the next worker publishes what it finds.
                order = msgspec.structs.replace(order, inputs={}, results=(), checkpoint=None)
                gpus = self.cards.shares(attempt)
                yield Record(order=order, status=status, gpus=gpus, process=process, result=result)
