"""A terminal taken over for a while: frames drawn in place, single keys read, everything put back after it.

Owns the modes of the terminal between `__enter__` and `__exit__`. Of the terminal it needs no more than to
move the cursor home and to clear.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import sys
import termios
import tty
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import Final

_ENTER: Final = "\x1b[?1049h\x1b[?25l"  # another page, without a cursor
_LEAVE: Final = "\x1b[?25h\x1b[?1049l"
_HOME: Final = "\x1b[H"
_REST_OF_LINE: Final = "\x1b[K"
_REST_OF_PAGE: Final = "\x1b[J"
_READ_BYTES: Final = 64
_NAMES: Final = {
    "\x1b[A": "up", "\x1bOA": "up", "\x1b[B": "down", "\x1bOB": "down",
    "\x1b[D": "back", "\x1bOD": "back", "\x1b[C": "enter", "\x1bOC": "enter",
    "\x1b[5~": "page-up", "\x1b[6~": "page-down",
    "\x1b": "back", "\x7f": "back", "\b": "back", "\r": "enter", "\n": "enter",
    "k": "up", "j": "down",
}  # fmt: skip


def keys_in(data: str) -> Iterable[str]:
    """The keys that a terminal sends: names of those that have one, else the characters themselves."""
    while data:
        length = next((size for size in (4, 3) if data[:size] in _NAMES), 1)
        yield _NAMES.get(data[:length], data[:length])
        data = data[length:]


class Screen:
    """The terminal of this process. `on_key` is told each key, `on_change` that the size is another."""

    def __init__(self, *, on_key: Callable[[str], None], on_change: Callable[[], None]) -> None:
        self._on_key = on_key
        self._on_change = on_change
        self._fd = sys.stdin.fileno()
        self._modes: list[int | list[bytes | int]] = []
        self._loop = asyncio.get_running_loop()

    @property
    def size(self) -> tuple[int, int]:
        """Columns and lines."""
        columns, lines = shutil.get_terminal_size()
        return columns, lines

    def __enter__(self) -> Screen:
        self._take()
        self._loop.add_reader(self._fd, self._read)
        self._loop.add_signal_handler(signal.SIGWINCH, self._on_change)
        self._loop.add_signal_handler(signal.SIGTSTP, self._rest)
        self._loop.add_signal_handler(signal.SIGTERM, self._on_key, "q")
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        self._loop.remove_reader(self._fd)
        for number in (signal.SIGWINCH, signal.SIGTSTP, signal.SIGTERM):
            self._loop.remove_signal_handler(number)
        self._give_back()

    def draw(self, lines: Iterable[str]) -> None:
        """Show these lines, at most as many as there is room for, and nothing else."""
        page = f"{_REST_OF_LINE}\n".join(lines)
        _write(f"{_HOME}{page}{_REST_OF_LINE}{_REST_OF_PAGE}")

    def _take(self) -> None:
        self._modes = termios.tcgetattr(self._fd)
        tty.setcbreak(self._fd)
        _write(_ENTER)

    def _give_back(self) -> None:
        _write(_LEAVE)
        termios.tcsetattr(self._fd, termios.TCSADRAIN, self._modes)

    def _rest(self) -> None:
        """Ctrl-Z: the shell gets its terminal back until this goes on."""
        self._give_back()
        os.kill(os.getpid(), signal.SIGSTOP)
        self._take()
        self._on_change()

    def _read(self) -> None:
        data = os.read(self._fd, _READ_BYTES)
        if not data:  # the terminal is gone
            self._loop.remove_reader(self._fd)
            self._on_key("q")
        for key in keys_in(data.decode(errors="ignore")):
            self._on_key(key)


def _write(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()
