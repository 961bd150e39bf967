"""The worker's end of one function process: orders out, results in, and what it is busy with."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from titan.exec.functions.protocol import (
    SPARE_ANSWER,
    CallEnd,
    CallOrder,
    end_decoder,
    end_file,
    frame,
    output_file,
    report_decoder,
    spare_file,
    take_frames,
    value_file,
)
from titan.exec.handover.records import CallRecord
from titan.exec.workspaces.workspace import Workspace
from titan.ids import AttemptId

log = logging.getLogger(__name__)

_READ_BYTES: Final = 1 << 16
LendSpare = Callable[[Path, int], None]  # takes the spare file's path and the result's size


class FunctionProcess:
    """One process. It makes one call at a time; `attempt` is whose, 0 while it waits for one."""

    __slots__ = (
        "_inbox",
        "_lend",
        "_link",
        "_loop",
        "_on_end",
        "_on_hang_up",
        "_outbox",
        "_printed",
        "attempt",
        "cluster",
        "cpu_us",
        "idle_since_s",
        "is_adopted",
        "is_closed",
        "is_doomed",
        "is_retired",
        "is_up",
        "keep_warm_s",
        "key",
        "logs",
        "output",
        "workspace",
    )

    def __init__(
        self,
        key: AttemptId,
        link: socket.socket | None,  # None for an adopted process
        *,
        workspace: Workspace,
        logs: str,
        on_end: Callable[[FunctionProcess, CallEnd], None],
        on_hang_up: Callable[[], None],
    ) -> None:
        self.key = key  # by which the warden knows it
        self.attempt = AttemptId(0)
        self.workspace = workspace
        self.logs = logs
        self.output = Path(output_file(logs, 0))  # where its present call prints
        self.cluster: tuple[str, ...] = ()  # as its environment describes it
        self.cpu_us = 0  # of the calls that have ended
        self.idle_since_s = 0.0
        self.keep_warm_s = 0.0  # as its last call asked; 0: the default
        self.is_up = False  # the warden has told that it runs
        self.is_adopted = self.is_closed = link is None
        self.is_retired = False  # the worker has told it to exit, and has logged why
        self.is_doomed = False  # a signal is on its way to it
        self._printed = 0
        self._on_end = on_end
        self._on_hang_up = on_hang_up
        self._lend: LendSpare | None = None
        self._inbox = bytearray()
        self._outbox = bytearray()
        self._loop = asyncio.get_running_loop()
        if link is not None:
            self._link = link
            link.setblocking(False)
            self._loop.add_reader(link.fileno(), self.receive)

    def record(self) -> CallRecord | None:
        """What `resume` needs; None until the whole call has been sent."""
        return None if self._outbox else CallRecord(printed=self._printed, cpu_us=self.cpu_us)

    def resume(self, attempt: AttemptId, record: CallRecord) -> None:
        """It is running a call from an earlier worker process, and exits after that call."""
        self.attempt, self.is_up = attempt, True
        self._printed, self.cpu_us = record.printed, record.cpu_us
        self.output = Path(output_file(self.logs, self._printed))

    def receive_last(self) -> None:
        """The process has exited: read the result of its call, if there is one."""
        if not self.is_adopted:
            self.receive()
            return
        try:
            end = end_decoder.decode(Path(end_file(self.logs)).read_bytes())
        except (OSError, msgspec.DecodeError):
            return  # it died during the call
        if end.attempt == self.attempt:
            self._on_end(self, end)

    def call(self, order: CallOrder, *, lend: LendSpare | None = None) -> None:
        """Give it a call; it must be waiting for one."""
        assert not self.attempt
        self._lend = lend
        self.attempt = AttemptId(order.attempt)
        self._outbox += frame(order)
        self._send()

    def receive(self) -> None:
        """Take in what it has said."""
        while not self.is_closed:
            try:
                data = self._link.recv(_READ_BYTES)
            except BlockingIOError:
                return
            except OSError:
                data = b""
            if not data:
                self._hang_up()  # its end is told by the warden
                return
            self._inbox += data
            try:
                reports = [report_decoder.decode(body) for body in take_frames(self._inbox)]
            except (ValueError, msgspec.MsgspecError):
                log.warning("function process %d sent an invalid message", self.key)
                self._hang_up()
                return
            for report in reports:
                if isinstance(report, int):
                    self._offer_spare(report)
                elif report.attempt == self.attempt:
                    self._on_end(self, report)
            if len(data) < _READ_BYTES:
                return

    def _offer_spare(self, size: int) -> None:
        if self._lend is not None and not self.is_doomed:
            self._lend(Path(spare_file(self.logs)), size)
        self._outbox += SPARE_ANSWER
        self._send()

    def _hang_up(self) -> None:
        self.close()
        self._on_hang_up()

    def next_output(self) -> None:
        """Its last call has printed, so the next one prints to another file."""
        self._printed += 1
        self.output = Path(output_file(self.logs, self._printed))

    def take_value(self) -> Path:
        """The file with what its last call has put out; the next call writes another one."""
        value = Path(value_file(self.logs))
        return value.rename(value.with_name(f"{value.name}.{self.attempt}"))

    def close(self) -> None:
        """Hang up: it ends when it is done with what it does."""
        if not self.is_closed:
            self.is_closed = True
            self._loop.remove_reader(self._link.fileno())
            self._loop.remove_writer(self._link.fileno())
            self._link.close()

    def _send(self) -> None:
        if self.is_closed:
            return
        try:
            sent = self._link.send(self._outbox)
            del self._outbox[:sent]
        except BlockingIOError:
            pass
        except OSError:
            self._outbox.clear()  # it is dead, which the warden will tell
        if self._outbox:
            self._loop.add_writer(self._link.fileno(), self._send)
        else:
            self._loop.remove_writer(self._link.fileno())
