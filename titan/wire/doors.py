"""One port for TLS and for those who do not speak it: these are told why they stay outside.

The first byte of a connection is looked at and left where it is: a TLS greeting begins with 0x16. Who says
nothing is closed, as everywhere.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from typing import Final

from titan.limits import HELLO_TIMEOUT_S

_TLS_GREETING: Final = b"\x16"
_PAUSE_S: Final = 0.1  # without descriptors there is nobody to accept


class Door:
    """Accepts connections; `tls` for those that begin with a TLS greeting.

    `has_room` is asked with the number of those that have not said a byte yet: they hold a descriptor each.
    """

    def __init__(
        self,
        accept: Callable[[], asyncio.Protocol],
        *,
        tls: ssl.SSLContext,
        has_room: Callable[[int], bool],
    ) -> None:
        self._accept = accept
        self._has_room = has_room
        self._silent: set[socket.socket] = set()
        self._tls = tls
        self._socket: socket.socket | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def open(self, host: str, port: int, *, backlog: int) -> int:
        """Bind; answers the port. Raises `OSError`."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        info = socket.getaddrinfo(host, port, family=family, type=socket.SOCK_STREAM)[0]
        self._socket = socket.create_server(info[4][:2], family=info[0], backlog=backlog)
        self._socket.setblocking(False)
        self._spawn(self._serve(self._socket), name="door")
        found: int = self._socket.getsockname()[1]
        return found

    async def _serve(self, listening: socket.socket) -> None:
        while True:
            try:  # not `sock_accept`: cancelled at the wrong moment, it drops what it has accepted
                came, _ = listening.accept()
            except BlockingIOError:
                await _readable(listening)
                continue
            except OSError:
                await asyncio.sleep(_PAUSE_S)
                continue
            if self._has_room(len(self._silent)):
                self._silent.add(came)
                self._spawn(self._let_in(came), name="door, first byte")
            else:
                came.close()
            await asyncio.sleep(0)  # a crowd at the door does not hold up the loop

    async def _let_in(self, came: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        try:
            came.setblocking(False)
            async with asyncio.timeout(HELLO_TIMEOUT_S):
                try:
                    await _readable(came)
                finally:
                    self._silent.discard(came)
                tls = self._tls if came.recv(1, socket.MSG_PEEK) == _TLS_GREETING else None
                await loop.connect_accepted_socket(self._accept, came, ssl=tls)
        except (OSError, TimeoutError):  # it left, said nothing, or was refused by its certificate
            came.close()

    def _spawn(self, work: object, *, name: str) -> None:
        assert asyncio.iscoroutine(work)
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        """Nobody comes in any more."""
        for task in tuple(self._tasks):
            task.cancel()
        if self._socket is not None:
            for one in (self._socket, *self._silent):
                asyncio.get_running_loop().remove_reader(one.fileno())
                one.close()
            self._socket = None


async def _readable(one: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    readable: asyncio.Future[None] = loop.create_future()
    descriptor = one.fileno()

    def note() -> None:
        if not readable.done():
            readable.set_result(None)

    loop.add_reader(descriptor, note)
    try:
        await readable
    finally:
        if one.fileno() == descriptor:  # the number of a closed one may be another's by now
            loop.remove_reader(descriptor)
