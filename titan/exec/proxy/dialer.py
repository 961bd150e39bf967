"""Connects to replicas, and remembers the IP address at which each one has answered."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import socket
import time
from collections.abc import Container
from socket import SocketType
from typing import Any, Final, NamedTuple

from titan.config import split_address
from titan.exec.proxy.relay import configure

_RESOLVED_S: Final = 5.0  # a host name is looked up again after this long
_NONBLOCK: Final[int] = getattr(socket, "SOCK_NONBLOCK", 0)
_STREAM: Final = int(socket.SOCK_STREAM | _NONBLOCK)


class _Target(NamedTuple):
    family: int
    address: Any
    until_s: float


class Dialer:
    """See the module."""

    def __init__(self) -> None:
        self._targets: dict[str, _Target] = {}

    def keep_only(self, addresses: Container[str]) -> None:
        """Forget the other addresses."""
        self._targets = {name: one for name, one in self._targets.items() if name in addresses}

    def begin(self, address: str) -> SocketType | None:
        """A socket that has begun to connect; None if that needs a lookup, or fails at once."""
        target = self._targets.get(address)
        if target is None or target.until_s < time.monotonic():
            return None
        try:
            return _begin(target)
        except OSError:
            return None

    async def connect(self, address: str, *, begun: SocketType | None = None) -> SocketType:
        """Complete what was `begun`, or else try each IP address of the host. Raises `OSError`."""
        if begun is None:
            return await self._look_up_and_connect(address)
        try:
            return await _established(begun)
        except BaseException:
            self._targets.pop(address, None)
            raise

    async def _look_up_and_connect(self, address: str) -> SocketType:
        host, port = split_address(address)
        failure = OSError(f"{host} has no address")
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        for family, _, _, _, ip in found:
            until_s = math.inf if ip[0] == host else time.monotonic() + _RESOLVED_S
            target = _Target(int(family), ip, until_s)
            try:
                server = await _established(_begin(target))
            except OSError as error:
                failure = error
            else:
                self._targets[address] = target
                return server
        raise failure


def is_connected(server: SocketType) -> bool:
    """Within one machine, the handshake is usually complete when `connect` returns."""
    try:
        server.getpeername()
    except OSError:
        return False
    return True


def _begin(target: _Target) -> SocketType:
    server = SocketType(target.family, _STREAM)
    try:
        if not _NONBLOCK:
            server.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            server.connect(target.address)
        configure(server)
    except OSError:
        server.close()
        raise
    return server


async def _established(server: SocketType) -> SocketType:
    """Closes the socket if it fails. `sock_connect` would resolve even an IP address in a thread."""
    loop, is_settled = asyncio.get_running_loop(), asyncio.Event()
    try:
        loop.add_writer(server.fileno(), is_settled.set)
        try:
            await is_settled.wait()
        finally:
            loop.remove_writer(server.fileno())
        if code := server.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
    except BaseException:
        server.close()
        raise
    return server
