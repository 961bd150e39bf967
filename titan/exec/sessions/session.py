"""Runs one session: the stream to its client, the standard streams of its process, and the channels
between.

A session outlives its channels. Without one it waits `EXEC_DETACHED_S` for the client, then it ends.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import tempfile
import termios
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Final

import msgspec

from titan.common.system_calls import HAS_PROC
from titan.errors import ProtocolError
from titan.exec.warden import procfs
from titan.exec.warden.masking import Masker
from titan.exec.warden.signals import kill
from titan.limits import EXEC_DETACHED_S, MIB
from titan.wire.channel import Stream
from titan.wire.exec_stream import PIECE_BYTES, ExecStream, Frame, Kind
from titan.wire.messages.exec import Exec, Terminal

MARK: Final = b"TITAN_EXEC"  # in the environment of a session's processes, also inside a container
_SIGNALS: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGKILL)
_PIPE_BYTES_MAX: Final = 1 * MIB  # what a process may let one hold
_SIZE_MAX: Final = 0xFFFF


class Session:
    """See the module."""

    def __init__(self, request: Exec) -> None:
        self.request = request
        self.stream = ExecStream(self._on_arrival)
        self.stdio = Stdio(request.terminal)
        self.mark = os.urandom(8).hex().encode()
        self.job_exit: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.is_done = asyncio.Event()  # the client has the exit code, or is gone
        self.is_abandoned = asyncio.Event()
        self._signals: asyncio.Queue[int] = asyncio.Queue(len(_SIGNALS))
        self._channels = 0
        self._detached: asyncio.TimerHandle | None = None
        self._log: Path | None = None
        self._maskers: dict[Kind, Masker] = {}

    # --- the client ---------------------------------------------------------------------------

    async def serve(self, channel: Stream) -> None:
        """Carry the stream until the session is done or the channel breaks."""
        self._channels += 1
        if self._detached is not None:
            self._detached.cancel()
        carrying = asyncio.create_task(self.stream.carry(channel), name="exec channel")
        done = asyncio.create_task(self.is_done.wait(), name="exec end")
        try:
            await asyncio.wait((carrying, done), return_when=asyncio.FIRST_COMPLETED)
            if carrying.done():
                carrying.result()
        finally:
            self._channels -= 1
            if not self._channels and not self.is_done.is_set():
                loop = asyncio.get_running_loop()
                self._detached = loop.call_later(EXEC_DETACHED_S, self.is_abandoned.set)
            carrying.cancel()
            done.cancel()
            await asyncio.gather(carrying, done, return_exceptions=True)

    def _on_arrival(self, frame: Frame) -> None:
        """These overtake input that the process does not read."""
        if frame.kind is Kind.RESIZE:
            try:
                self.stdio.resize(msgspec.msgpack.decode(frame.data, type=Terminal))
            except msgspec.DecodeError as error:
                raise ProtocolError(f"malformed terminal size: {error}") from None
        elif frame.kind is Kind.SIGNAL and (signum := int.from_bytes(frame.data)) in _SIGNALS:
            if signum == signal.SIGKILL:
                self.is_abandoned.set()
            elif not self._signals.full():
                self._signals.put_nowait(signum)

    # --- the process --------------------------------------------------------------------------

    @property
    def env(self) -> dict[bytes, bytes]:
        """Return what the session adds to the job's environment."""
        own = {"TERM": self.request.terminal.type} if self.request.terminal else {}
        variables = (own | self.request.env).items()
        return {os.fsencode(name): os.fsencode(text) for name, text in variables} | {
            MARK: self.mark
        }

    def copy_to(self, log: Path, *, hidden: list[bytes]) -> None:
        """Also append the output to the job's log, with secrets masked."""
        self._log = log
        if hidden:
            self._maskers = {kind: Masker(hidden) for kind in self.stdio.outputs.values()}

    @contextlib.asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        """Move input, output and signals while the block runs."""
        work = (self._feed(), self._pass_signals(), *map(self._relay, self.stdio.outputs))
        tasks = [asyncio.create_task(one, name="exec streams") for one in work]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def finish_output(self) -> None:
        """The process has ended: send the rest of its output."""
        for kind, data in self.stdio.rest():
            self._emit(kind, data)
        while self._maskers:
            self._append(self._maskers.popitem()[1].close())
        self._log = None

    async def signal(self, signum: int) -> None:
        """Signal the session's processes. Those in a container are not children of the warden."""
        for pid in await asyncio.to_thread(procfs.marked, MARK, self.mark):
            kill(pid, signum)

    async def _pass_signals(self) -> None:
        while True:
            await self.signal(await self._signals.get())

    async def _feed(self) -> None:
        while True:
            frame = await self.stream.get()
            if frame.kind is Kind.STDIN:
                await self.stdio.write(frame.data)

    async def _relay(self, fd: int) -> None:
        while True:
            await self.stream.wait_for_room()
            await self.stdio.readable(fd)
            if self.job_exit.done() or (data := self.stdio.read(fd)) is None:
                return
            if data:
                self._emit(self.stdio.outputs[fd], data)

    def _emit(self, kind: Kind, data: bytes) -> None:
        self.stream.put(kind, data)
        self._append(self._maskers[kind].feed(data) if self._maskers else data)

    def _append(self, data: bytes) -> None:
        """What a full disk does not take is lost, as it is when a job writes its log itself."""
        if self._log is not None and data:
            with contextlib.suppress(OSError), self._log.open("ab") as file:
                file.write(data)


# --- Standard streams: three pipes, or a pseudoterminal -------------------------------------------


class Stdio:
    """Owns the descriptors. The worker's ends do not block."""

    def __init__(self, terminal: Terminal | None) -> None:
        self._open: set[int] = set()
        self._folder = ""  # It holds named pipes, if the warden cannot open ours through `/proc`.
        self._is_terminal = terminal is not None
        try:
            if terminal is not None:
                self._input, theirs = self._own(os.openpty())
                self._theirs, self.outputs = [theirs] * 3, {self._input: Kind.STDOUT}
                self.resize(terminal)
            else:
                stdin, stdout, stderr = map(self._pipe, range(3))
                self._input, self._theirs = stdin[1], [stdin[0], stdout[1], stderr[1]]
                self.outputs = {stdout[0]: Kind.STDOUT, stderr[0]: Kind.STDERR}
        except OSError:
            self.close()
            raise
        for fd in (self._input, *self.outputs):
            os.set_blocking(fd, False)

    def _own(self, pair: tuple[int, int]) -> tuple[int, int]:
        self._open.update(pair)
        return pair

    def _pipe(self, number: int) -> tuple[int, int]:
        if HAS_PROC:
            return self._own(os.pipe())
        self._folder = self._folder or tempfile.mkdtemp(prefix="titan-exec-")
        os.mkfifo(path := f"{self._folder}/{number}", 0o600)
        self._open.add(reader := os.open(path, os.O_RDONLY | os.O_NONBLOCK))
        return self._own((reader, os.open(path, os.O_WRONLY)))

    @property
    def paths(self) -> list[bytes]:
        """Return where the warden opens the process's ends."""
        if HAS_PROC:
            return [b"/proc/%d/fd/%d" % (os.getpid(), fd) for fd in self._theirs]
        if self._is_terminal:
            return [os.fsencode(os.ttyname(fd)) for fd in self._theirs]
        return [os.fsencode(f"{self._folder}/{number}") for number in range(3)]

    def share(self, group: int) -> None:
        """Let the attempt with this group reopen them. Jobs share their user, so it gets no access."""
        for fd in self._theirs:
            os.fchown(fd, -1, group)
            os.fchmod(fd, 0o660)

    def resize(self, terminal: Terminal) -> None:
        """The kernel sends SIGWINCH to the foreground process."""
        if self._is_terminal and self._input in self._open:
            rows, columns = (
                max(0, min(one, _SIZE_MAX)) for one in (terminal.rows, terminal.columns)
            )
            termios.tcsetwinsize(self._input, (rows, columns))

    async def write(self, data: bytes) -> None:
        """Write to the process's input; no data closes a pipe. What it no longer reads is dropped."""
        if not data and not self._is_terminal:
            self._close(self._input)
        loop = asyncio.get_running_loop()
        while data and self._input in self._open:
            try:
                data = data[os.write(self._input, data) :]
            except BlockingIOError:
                await _ready(self._input, loop.add_writer, loop.remove_writer)
            except OSError:
                return

    @staticmethod
    async def readable(fd: int) -> None:
        """Wait for output."""
        loop = asyncio.get_running_loop()
        await _ready(fd, loop.add_reader, loop.remove_reader)

    @staticmethod
    def read(fd: int) -> bytes | None:
        """Return the output that is there, or None once no process can write any."""
        try:
            return os.read(fd, PIECE_BYTES) or None
        except BlockingIOError:
            return b""
        except OSError:  # a terminal's end of file
            return None

    def rest(self) -> Iterator[tuple[Kind, bytes]]:
        """Yield what the ended process has written. Background processes may still be writing."""
        for fd in self._theirs:
            self._close(fd)
        for fd, kind in self.outputs.items():
            left = _PIPE_BYTES_MAX
            while left > 0 and (data := self.read(fd)):
                left -= len(data)
                yield kind, data

    async def discard(self) -> None:
        """Read until the last background process is gone, which would otherwise die of SIGPIPE."""

        async def drain(fd: int) -> None:
            while self.read(fd) is not None:
                await self.readable(fd)

        await self.write(b"")
        async with asyncio.TaskGroup() as group:
            for fd in self.outputs:
                group.create_task(drain(fd), name="background output")

    def close(self) -> None:
        """Close all descriptors. Nothing may be waiting for them."""
        for fd in tuple(self._open):
            self._close(fd)
        if self._folder:
            shutil.rmtree(self._folder, ignore_errors=True)

    def _close(self, fd: int) -> None:
        if fd in self._open:
            self._open.remove(fd)
            with contextlib.suppress(OSError):
                os.close(fd)


async def _ready(fd: int, watch: Callable[..., None], unwatch: Callable[[int], object]) -> None:
    ready = asyncio.Event()
    watch(fd, ready.set)
    try:
        await ready.wait()
    finally:
        unwatch(fd)
