"""`titan top` in a real terminal."""

from __future__ import annotations

import asyncio
import fcntl
import os
import pty
import struct
import sys
import termios
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from tests.cluster.cluster import Cluster


class Terminal:
    """80 columns, 24 lines, and a program in it."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self.seen = b""
        asyncio.get_running_loop().add_reader(fd, self._read)

    def _read(self) -> None:
        try:
            self.seen += os.read(self.fd, 65_536)
        except OSError:
            asyncio.get_running_loop().remove_reader(self.fd)

    @property
    def page(self) -> str:
        """What was drawn last, as a whole."""
        pages = self.seen.split(b"\x1b[H")
        whole = [page for page in pages[1:] if page.endswith(b"\x1b[J") or b"\x1b[J" in page]
        return whole[-1].decode() if whole else ""

    async def until(self, holds: Callable[[str], bool]) -> str:
        for _ in range(600):
            if holds(self.page):
                return self.page
            await asyncio.sleep(0.05)
        raise AssertionError(self.page)


@asynccontextmanager
async def top(cluster: Cluster) -> AsyncIterator[tuple[Terminal, asyncio.subprocess.Process]]:
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "titan", "top", "--every", "0.2",
        stdin=theirs, stdout=theirs, stderr=theirs,
        env={**os.environ, "TERM": "xterm", "TITAN_MASTERS": ",".join(cluster.addresses)},
    )  # fmt: skip
    os.close(theirs)
    terminal = Terminal(ours)
    try:
        yield terminal, process
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        asyncio.get_running_loop().remove_reader(ours)
        os.close(ours)
