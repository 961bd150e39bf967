"""Finds the wardens that earlier worker processes left in the data directory, and reads their records.

Runs at startup, before anything in the directory is cleaned up. An attempt that cannot be adopted is
killed and not reported, so the leader reruns it.
"""

from __future__ import annotations

import contextlib
import logging
import os
import socket
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import msgspec

from titan.common.system_calls import HAS_PROC
from titan.exec.core_events import INTERRUPTED, AttemptStatus
from titan.exec.handover import records
from titan.exec.handover.records import Record
from titan.exec.warden.custody import FORMAT, Ending, now_ms
from titan.exec.warden.frames import READ_BYTES, packed, take_frames
from titan.ids import AttemptId

log = logging.getLogger(__name__)

_GREETING_TIMEOUT_S: Final = 30.0


@dataclass(slots=True)
class OldWarden:
    """A connected warden of an earlier worker process."""

    pid: int
    link: socket.socket
    inbox: bytearray  # what it has sent after its greeting
    records: list[Record]
    rejected: list[tuple[AttemptId, AttemptId]]  # attempt and process key


@dataclass(slots=True)
class Inheritance:
    """Everything that this worker process takes over; empty after an ordinary stop."""

    wardens: list[OldWarden] = field(default_factory=list)

    @property
    def records(self) -> list[Record]:
        """The attempts to adopt."""
        return [record for warden in self.wardens for record in warden.records]

    @property
    def attempts(self) -> frozenset[AttemptId]:
        """Their ids."""
        return frozenset(record.order.attempt for record in self.records)

    @property
    def processes(self) -> frozenset[AttemptId]:
        """The keys of their processes, which name control groups and containers."""
        return frozenset(record.process.key for record in self.records if record.process)

    @property
    def workspaces(self) -> frozenset[str]:
        """The names of their folders."""
        return frozenset(one.process.workspace for one in self.records if one.process is not None)

    @property
    def layers(self) -> frozenset[str]:
        """The names of their Python layers."""
        found = (one.process.isolation.layer for one in self.records if one.process is not None)
        return frozenset(layer.name for layer in found if layer is not None)


def inherit(folder: Path) -> Inheritance:
    """Connect to each warden that listens in `folder`. Blocks; the data directory must be locked."""
    folder.mkdir(mode=0o700, exist_ok=True)
    found = Inheritance()
    for path in sorted(folder.iterdir()):
        link = socket.socket(socket.AF_UNIX)
        try:
            found.wardens.append(_attach(link, path))
        except (OSError, ValueError) as error:
            if not isinstance(error, ConnectionError):  # that warden has exited
                log.warning("cannot adopt the previous worker's jobs, so they rerun: %s", error)
            with link, contextlib.suppress(OSError):
                link.sendall(packed(("linger", 0)))
            path.unlink()
    return found


def dismiss(folder: Path) -> None:
    """Make the wardens in `folder` kill their jobs and exit, because no worker will follow."""
    for path in folder.glob("*"):
        link = socket.socket(socket.AF_UNIX)
        with link, contextlib.suppress(OSError), address_of(path) as address:
            link.connect(address)
            link.sendall(packed(("linger", 0)))


def listen(path: Path) -> socket.socket:
    """A socket on which a warden can wait for the next worker. Raises `OSError`."""
    path.parent.mkdir(mode=0o700, exist_ok=True)
    path.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX) as listener, address_of(path) as address:
        listener.bind(address)
        listener.listen()
        return listener.dup()


@contextlib.contextmanager
def address_of(path: Path) -> Iterator[str]:
    """A short name for the path: socket addresses are limited to 107 bytes, and on macOS to 103."""
    if not HAS_PROC:
        with tempfile.TemporaryDirectory(dir="/tmp") as short:  # TMPDIR may be long too.
            Path(short, "to").symlink_to(path.parent.absolute())
            yield f"{short}/to/{path.name}"
        return
    folder = os.open(path.parent, os.O_PATH | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{folder}/{path.name}"
    finally:
        os.close(folder)


def _attach(link: socket.socket, path: Path) -> OldWarden:
    link.settimeout(_GREETING_TIMEOUT_S)
    with address_of(path) as address:
        link.connect(address)
    inbox = bytearray()
    frames: list[tuple[Any, ...]] = []
    while not frames:
        data = link.recv(READ_BYTES)
        if not data:
            raise ConnectionResetError
        inbox += data
        frames += take_frames(inbox)
    (_, version, *greeting), *later = frames
    if version != FORMAT:
        raise ValueError(f"it uses hand-over format {version}, and this release reads {FORMAT}")
    pid, entries = greeting
    warden = OldWarden(pid, link, bytearray().join([*map(packed, later), inbox]), [], [])
    for attempt, key, encoded, was_signalled, ending in entries:
        try:
            record = catch_up(records.decode(encoded), was_signalled=was_signalled, ending=ending)
        except (ValueError, msgspec.DecodeError) as error:
            log.warning("cannot adopt attempt %d, so its job reruns: %s", attempt, error)
            warden.rejected.append((attempt, key))
        else:
            warden.records.append(record)
    return warden


def catch_up(record: Record, *, was_signalled: bool | None, ending: Ending | None) -> Record:
    """The record, updated with what the warden has seen since it was written.

    `was_signalled` is None unless the process is running. Raises `ValueError` if its exit is unknown.
    """
    process, status = record.process, record.status
    if process is not None and process.exit is None:
        if was_signalled is not None:
            status = _with_kill_cause(status, was_signalled=was_signalled, at_ms=now_ms())
            return msgspec.structs.replace(record, status=status)
        if ending is None:
            raise ValueError("its exit code is unknown")
        exited, ended_ms, was_signalled = ending
        status = _with_kill_cause(status, was_signalled=was_signalled, at_ms=ended_ms)
        process = msgspec.structs.replace(process, exit=exited)
    # The time without a worker does not count against a job that has already ended.
    status = replace(status, deadline_ms=None, escalate_ms=None)
    return msgspec.structs.replace(record, status=status, process=process)


def _with_kill_cause(status: AttemptStatus, *, was_signalled: bool, at_ms: int) -> AttemptStatus:
    """A signalled process may exit with 0, which must never count as success."""
    if status.kill_cause or not was_signalled:
        return status
    if status.deadline_ms is not None and status.deadline_ms <= at_ms:
        return replace(status, kill_cause="timeout")
    return replace(status, kill_cause=INTERRUPTED, is_interrupted=True)
