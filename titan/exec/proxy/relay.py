"""Copies bytes between two TCP connections, with backpressure and half-close.

An error on one side resets the other, so that a truncated stream never looks complete.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Callable
from functools import partial
from select import POLLERR, POLLIN, POLLOUT
from socket import SocketType
from typing import Final

from titan.exec.proxy.poller import Poller
from titan.limits import PROXY_BUFFER_BYTES

_RESET_ON_CLOSE: Final = (socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
_NO_WAIT: Final = int(socket.MSG_DONTWAIT | getattr(socket, "MSG_NOSIGNAL", 0))
_KEEP_IDLE: Final[int] = getattr(socket, "TCP_KEEPALIVE", 0) or socket.TCP_KEEPIDLE  # macOS, Linux
_OPTIONS: Final = (
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, _KEEP_IDLE, 30),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 10),
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
)


def configure(connection: SocketType) -> None:
    """Send at once, and notice a peer that is gone. A listener passes this on to its connections."""
    for option in _OPTIONS:
        connection.setsockopt(*option)


def reset(connection: SocketType) -> None:
    """Close with RST instead of FIN."""
    with contextlib.suppress(OSError):
        connection.setsockopt(*_RESET_ON_CLOSE)
    connection.close()


class _Side:
    """One of the two connections."""

    __slots__ = ("events", "has_eof", "socket", "unsent")

    def __init__(self, connection: SocketType) -> None:
        self.socket = connection
        self.unsent = b""  # for this side; the other is not read until it is gone
        self.has_eof = False
        self.events = POLLIN


class Relay:
    """Owns both sockets, and calls `on_closed` once it has closed them."""

    __slots__ = ("_far", "_is_closed", "_near", "_on_closed", "_poller")

    def __init__(
        self,
        client: SocketType,
        server: SocketType,
        *,
        poller: Poller,
        on_closed: Callable[[Relay], None],
    ) -> None:
        self._near, self._far = _Side(client), _Side(server)
        self._poller, self._on_closed = poller, on_closed
        self._is_closed = False

    def start(self) -> None:
        """Forward what the client has sent already, and then follow both."""
        near, far = self._near, self._far
        try:
            self._read(near, far)
            self._poller.add(near.socket, POLLIN, partial(self._on_ready, near, far))
            self._poller.add(far.socket, POLLIN, partial(self._on_ready, far, near))
            self._watch()
        except OSError:
            self.cancel()

    def cancel(self) -> None:
        """Reset both connections."""
        self._close(reset)

    def _on_ready(self, side: _Side, other: _Side, events: int) -> None:
        if self._is_closed:
            return
        try:
            if events & POLLERR:
                raise ConnectionResetError
            if side.unsent and events & POLLOUT:
                _send(side, side.unsent)
            if events & POLLIN and not (side.has_eof or other.unsent):
                self._read(side, other)
            if side.has_eof and other.has_eof:
                self._close(SocketType.close)
            else:
                self._watch()
        except OSError:
            _pass_on_last_bytes(side, other)
            _pass_on_last_bytes(other, side)
            self.cancel()

    def _read(self, side: _Side, other: _Side) -> None:
        try:
            data = side.socket.recv(PROXY_BUFFER_BYTES, _NO_WAIT)
        except BlockingIOError:
            return
        if data:
            _send(other, data)
        else:
            side.has_eof = True
            other.socket.shutdown(socket.SHUT_WR)

    def _watch(self) -> None:
        for side, other in ((self._near, self._far), (self._far, self._near)):
            events = 0 if side.has_eof or other.unsent else POLLIN
            if side.unsent:
                events |= POLLOUT
            if events != side.events:
                side.events = events
                self._poller.change(side.socket, events)

    def _close(self, close: Callable[[SocketType], None]) -> None:
        if not self._is_closed:
            self._is_closed = True
            for side in (self._near, self._far):
                self._poller.remove(side.socket)
                close(side.socket)
            self._on_closed(self)


def _send(side: _Side, data: bytes) -> None:
    try:
        side.unsent = data[side.socket.send(data, _NO_WAIT) :]
    except BlockingIOError:
        side.unsent = data


def _pass_on_last_bytes(side: _Side, other: _Side) -> None:
    """A server may answer with an error and reset at once. Forward as much as fits without waiting."""
    if not other.unsent:
        with contextlib.suppress(OSError):
            other.socket.send(side.socket.recv(PROXY_BUFFER_BYTES, _NO_WAIT), _NO_WAIT)
