"""All wardens of a worker: its own, which starts every new process, and the inherited ones.

Routes signals and hand-over records to the warden that is the parent of a process. An inherited warden
runs the code of an earlier release; it gets no new work and exits with its last attempt.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from titan.exec.handover import records
from titan.exec.handover.inheritance import Inheritance, OldWarden, listen
from titan.exec.handover.records import Record
from titan.exec.warden.client import WardenClient, WardenLink, WardenListener
from titan.ids import AttemptId


class InheritedWarden(WardenLink):
    """The connection to a warden that an earlier worker process started."""

    def __init__(self, reports: WardenListener, old: OldWarden) -> None:
        super().__init__(reports, old.link)
        self.keys = {one.process.key for one in old.records if one.process is not None}
        self._inbox += old.inbox
        self._loop.call_soon(self._report_received)

    def _report(self, frame: tuple[Any, ...]) -> None:
        """Other processes of that warden have keys that this worker may use again."""
        is_ours = frame[0] in ("exited", "background") and frame[1] in self.keys
        if is_ours or frame[0] == "terminated":
            super()._report(frame)


class Wardens:
    """See the module."""

    def __init__(self, own: WardenClient, *, reports: WardenListener, found: Inheritance) -> None:
        self._own = own
        self._inherited: list[WardenLink] = []
        self._parents: dict[AttemptId, WardenLink] = {}  # of inherited processes, by key
        self._is_listening = False
        self.kept: dict[AttemptId, tuple[WardenLink, Record]] = {}
        self.is_detached = False  # the attempts and their files now belong to the next worker
        for old in found.wardens:
            self._inherit(InheritedWarden(reports, old), old)

    def _inherit(self, warden: InheritedWarden, old: OldWarden) -> None:
        self._inherited.append(warden)
        self._parents |= dict.fromkeys(warden.keys, warden)
        self.kept |= {record.order.attempt: (warden, record) for record in old.records}
        for attempt, key in old.rejected:
            warden.kill(key)
            warden.forget(attempt)
        self._retire_if_unused(warden)

    def terminate(self, key: AttemptId) -> None:
        """Send TERM to a process and its descendants."""
        self._parents.get(key, self._own).terminate(key)

    def kill(self, key: AttemptId) -> None:
        """Send KILL to a process and its descendants."""
        self._parents.get(key, self._own).kill(key)

    def listen(self, folder: Path) -> None:
        """Make this worker's warden reachable for the next worker. Raises `OSError`."""
        path = folder / str(self._own.pid)
        if not (self._is_listening and path.exists()):
            with listen(path) as listener:
                self._own.listen(listener)
            self._is_listening = True

    def linger(self, wait_ms: int) -> None:
        """Keep recorded attempts running for this long after the worker exits."""
        for warden in (self._own, *self._inherited):
            warden.linger(wait_ms)

    def keep(self, current: Iterable[Record]) -> None:
        """Send the records that are new or have changed."""
        for record in current:
            attempt = record.order.attempt
            warden, known = self.kept.get(attempt, (self._own, None))
            if record != known:
                self.kept[attempt] = (warden, record)
                key = AttemptId(0) if record.process is None else record.process.key
                warden.keep(attempt, key, records.encode(record), *record.status.signals_due_ms)

    def forget(self, attempt: AttemptId) -> None:
        """Drop a record. Call it before removing the attempt's files, or a crash could replay its
        exit without its output."""
        if attempt not in self.kept:
            return
        warden, record = self.kept.pop(attempt)
        warden.forget(attempt)
        if record.process is not None:
            self._parents.pop(record.process.key, None)
        if warden is not self._own:
            self._retire_if_unused(warden)

    def _retire_if_unused(self, warden: WardenLink) -> None:
        if all(keeper is not warden for keeper, _ in self.kept.values()):
            self._inherited.remove(warden)
            warden.detach()

    def detach(self) -> None:
        """Disconnect from all wardens and leave the recorded attempts running."""
        self.is_detached = True
        for warden in (self._own, *self._inherited):
            warden.detach()

    async def close(self) -> None:
        """Kill all processes and wait until they are gone, unless they were handed over."""
        if not self.is_detached:
            self.linger(0)
            await asyncio.gather(*(warden.close() for warden in (self._own, *self._inherited)))
