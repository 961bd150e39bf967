"""Gives each call of a function process its own log file. Part of that process."""

from __future__ import annotations

import os
import socket
import sys
from typing import Final

from titan.exec.functions.caller_console import CONSOLE

_FD_ROOM: Final = socket.CMSG_SPACE(8)
_CLOSE_ON_EXEC: Final[int] = getattr(socket, "MSG_CMSG_CLOEXEC", 0)


class CallLogs:
    """The worker creates the files and sends each one ahead, since the process may not reach their folder.

    A process with secrets prints into a pipe instead, which the warden masks. Writing `separator` to that
    pipe makes the warden continue in a new file.
    """

    def __init__(self, *, separator: bytes = b"") -> None:
        self._next = -1  # the file for the calls after the next one that prints
        self._separator = separator
        self._pipe = os.dup(1) if separator else -1

    def receive(self, link: socket.socket, size: int) -> bytes:
        """Read from the worker, and keep the log file that comes with the data."""
        data, extras, _, _ = link.recvmsg(size, _FD_ROOM, _CLOSE_ON_EXEC)
        for _, _, packed in extras:
            *present, self._next = memoryview(packed).cast("i")
            if not _CLOSE_ON_EXEC:
                os.set_inheritable(self._next, False)
            for fd in present:  # A container has printed through its engine so far.
                _print_to(fd)
                os.close(fd)
        return data

    def say(self, text: str) -> None:
        """Add a line of Titan's to the call's log."""
        _flush()
        try:
            os.write(2, CONSOLE.marked(f"titan: {text}\n".encode(errors="replace")))
        except OSError:
            return  # the function has closed it, or the disk is full

    def close_call(self) -> int:
        """Returns the size of the call's log. If there is one, the next call prints to a new file."""
        _flush()
        if self._separator:
            _print_to(self._pipe)
            os.write(self._pipe, self._separator)
            return 0  # only the worker can tell
        size = os.fstat(1).st_size
        if size:
            _print_to(self._next)  # What earlier calls left running prints to their files.
            os.close(self._next)
            self._next = -1
        return size


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except (OSError, ValueError, AttributeError):
            continue  # the function has closed or replaced it


def _print_to(fd: int) -> None:
    for number in (1, 2):
        os.dup2(fd, number)
