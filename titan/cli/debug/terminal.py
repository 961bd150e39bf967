"""Connects this process's standard streams, terminal and signals to an exec session."""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import signal
import termios
import tty
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, Final

from titan.wire.exec_stream import PIECE_BYTES, Exit, Kind
from titan.wire.messages.exec import Terminal

if TYPE_CHECKING:
    from titan.sdk import AsyncClient
    from titan.sdk.exec_session import ExecSession

DISCONNECTED: Final = "disconnected"  # the reason of a session that the user has left
_STDIN, _STDOUT, _STDERR = 0, 1, 2
_FORWARDED: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
_ESCAPE: Final = b"\r~."  # as in ssh: the way out when the remote end no longer answers
_SAME_SIGNAL_S: Final = 0.3  # `timeout` and others signal both the process and its group
_END_OF_INPUT: Final = b"\x04"


def is_terminal() -> bool:
    """Whether a person is at both standard input and standard output."""
    return os.isatty(_STDIN) and os.isatty(_STDOUT)


def local_terminal() -> Terminal:
    """The size and type of this terminal, or the defaults without one."""
    kind = os.environ.get("TERM") or Terminal().type
    for fd in (_STDOUT, _STDIN, _STDERR):
        with contextlib.suppress(termios.error):
            rows, columns = termios.tcgetwinsize(fd)
            if rows and columns:
                return Terminal(rows, columns, kind)
    return Terminal(type=kind)


async def interact(client: AsyncClient, session: ExecSession, *, reads_stdin: bool) -> Exit:
    """Run the session as if its command ran here.

    The first signal is passed on. A second one, or one before the command has started, kills it.
    """
    left: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    with contextlib.ExitStack() as stack:

        async def stdin() -> AsyncIterator[bytes]:
            is_raw = reads_stdin and session.request.terminal is not None and os.isatty(_STDIN)
            if is_raw:  # only now: until the command starts, Ctrl-C is for this process
                stack.enter_context(_raw_mode())
            recent = b"\r"
            while reads_stdin and (data := await _read_stdin()):
                recent = recent[-len(_ESCAPE) :] + data
                if is_raw and recent.endswith(_ESCAPE) and not left.done():
                    left.set_result(signal.SIGHUP)
                yield data
            if reads_stdin and session.request.terminal is not None and not is_raw:
                yield _END_OF_INPUT * (1 if recent.endswith((b"\r", b"\n")) else 2)

        stack.enter_context(_signals(session, left))
        running = asyncio.create_task(
            client._session.exec.run(session, stdin(), _write), name="exec"
        )
        try:
            await asyncio.wait((running, left), return_when=asyncio.FIRST_COMPLETED)
            return running.result() if running.done() else Exit(128 + left.result(), DISCONNECTED)
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


@contextlib.contextmanager
def _signals(session: ExecSession, left: asyncio.Future[int]) -> Iterator[None]:
    loop, sent_s = asyncio.get_running_loop(), dict[int, float]()

    def forward(signum: int) -> None:
        if session.started.is_set() and signum not in sent_s and signum != signal.SIGHUP:
            sent_s[signum] = loop.time()
            session.signal(signum)
        elif loop.time() - sent_s.get(signum, 0) > _SAME_SIGNAL_S and not left.done():
            left.set_result(signum)

    before = {one: signal.getsignal(one) for one in (*_FORWARDED, signal.SIGWINCH)}
    for signum in _FORWARDED:
        if before[signum] is not signal.SIG_IGN:  # as under nohup
            loop.add_signal_handler(signum, forward, signum)
    if session.request.terminal is not None:
        loop.add_signal_handler(signal.SIGWINCH, lambda: session.resize(local_terminal()))
    try:
        yield
    finally:
        for signum, handler in before.items():
            loop.remove_signal_handler(signum)
            signal.signal(signum, handler)


@contextlib.contextmanager
def _raw_mode() -> Iterator[None]:
    before = termios.tcgetattr(_STDIN)
    tty.setraw(_STDIN, termios.TCSANOW)  # keeps what was typed ahead
    try:
        yield
    finally:
        with contextlib.suppress(termios.error):  # the terminal was closed
            termios.tcsetattr(_STDIN, termios.TCSADRAIN, before)


async def _read_stdin() -> bytes:
    """Waits instead of setting O_NONBLOCK, which would affect everybody who shares the descriptor."""
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    try:
        loop.add_reader(_STDIN, ready.set)
    except PermissionError:  # a file, which is always ready
        return await asyncio.to_thread(os.read, _STDIN, PIECE_BYTES)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(_STDIN)
    try:
        return os.read(_STDIN, PIECE_BYTES)
    except OSError:
        if os.isatty(_STDIN):
            return b""  # it was hung up
        raise


async def _write(kind: Kind, data: bytes) -> None:
    """In a thread: a slow reader must not stop the connection's keepalives."""
    await asyncio.to_thread(_write_all, _STDOUT if kind is Kind.STDOUT else _STDERR, data)


def _write_all(fd: int, data: bytes) -> None:
    while data:
        try:
            data = data[os.write(fd, data) :]
        except BlockingIOError:
            select.select((), (fd,), ())
