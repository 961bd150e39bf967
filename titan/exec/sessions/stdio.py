"""The standard streams of a session's process: three pipes, or a pseudoterminal."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import tempfile
import termios
from collections.abc import Callable, Iterator
from typing import Final

from titan.common.system_calls import HAS_PROC
from titan.limits import MIB
from titan.wire.exec_stream import PIECE_BYTES, Kind
from titan.wire.messages.exec import Terminal

_PIPE_BYTES_MAX: Final = 1 * MIB  # what a process may let one hold
_SIZE_MAX: Final = 0xFFFF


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
        """Where the warden opens the process's ends."""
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
