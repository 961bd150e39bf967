"""The worker's connection to its service proxy process: starting it, or adopting an earlier one."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

import msgspec

from titan.exec.handover.inheritance import address_of, listen
from titan.exec.launch.command_line import PACKAGE_ROOT
from titan.exec.proxy import control
from titan.exec.proxy.control import Config, Status
from titan.limits import PROXY_CONTROL_BYTES_MAX, PROXY_START_TIMEOUT_S

log = logging.getLogger(__name__)

_PROGRAM: Final = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from titan.exec.proxy.main import main; main(int(sys.argv[2]))"
)
_BASE_PYTHON: Final = os.path.realpath(sys.executable)  # for when its environment is made anew
_EXIT_TIMEOUT_S: Final = 2.0


class ProxyClient:
    """One proxy process. Its methods raise `OSError` once it is gone."""

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        process: subprocess.Popen[bytes] | None,
    ) -> None:
        self._reader, self._writer, self._process = reader, writer, process
        self.inherited = Config()  # what it was doing when this worker connected

    @classmethod
    async def start(cls, path: Path) -> ProxyClient:
        """Start a proxy whose control socket is `path`."""
        python = sys.executable if Path(sys.executable).exists() else _BASE_PYTHON
        with listen(path) as workers:
            link = _connect(path)
            try:
                process = subprocess.Popen(  # noqa: ASYNC220 - it returns at once, and may outlive us
                    [python, "-P", "-c", _PROGRAM, PACKAGE_ROOT, str(workers.fileno())],
                    pass_fds=[workers.fileno()],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,
                    start_new_session=True,
                )
            except OSError:
                link.close()
                raise
        return await cls._greeted(link, process)

    @classmethod
    async def adopt(cls, path: Path) -> ProxyClient | None:
        """The proxy that an earlier worker process left running, if any."""
        try:
            return await cls._greeted(_connect(path), None)
        except (FileNotFoundError, ConnectionError):
            return None
        except (OSError, msgspec.DecodeError) as error:
            log.error("cannot adopt the previous worker's service proxy: %r", error)
            return None

    @classmethod
    async def _greeted(
        cls, link: socket.socket, process: subprocess.Popen[bytes] | None
    ) -> ProxyClient:
        reader, writer = await asyncio.open_unix_connection(
            sock=link, limit=PROXY_CONTROL_BYTES_MAX
        )
        client = cls(reader, writer, process)
        try:
            async with asyncio.timeout(PROXY_START_TIMEOUT_S):
                client.inherited = control.decode_config(await client._line())
        except BaseException:
            await client.close()
            raise
        return client

    def configure(self, config: Config) -> None:
        """Replace its configuration."""
        if not self._writer.is_closing():
            self._writer.write(control.encode(config))

    async def statuses(self) -> AsyncIterator[Status]:
        """Each status that it sends."""
        while True:
            yield control.decode_status(await self._line())

    async def close(self, *, is_kept: bool = False) -> None:
        """Disconnect once it has read everything. It exits, unless it `is_kept` for the next worker."""
        with contextlib.closing(self._writer), contextlib.suppress(OSError):
            if not self._writer.is_closing():
                self._writer.write_eof()
                await asyncio.wait_for(self._reader.read(), _EXIT_TIMEOUT_S)
        if self._process is None:
            return
        if is_kept:
            self._process.returncode = 0  # or `Popen` warns that it is still running
        else:
            self._process.kill()
            await asyncio.to_thread(self._process.wait)

    async def _line(self) -> bytes:
        line = await self._reader.readline()
        if not line.endswith(b"\n"):
            raise ConnectionResetError("the service proxy has exited")
        return line


def _connect(path: Path) -> socket.socket:
    with socket.socket(socket.AF_UNIX) as link, address_of(path) as address:
        link.setblocking(False)
        link.connect(address)
        return link.dup()
