"""Readiness callbacks for the proxy's sockets, on an epoll of its own inside the event loop.

Setting up asyncio's tasks and transports takes longer than the rest of a short connection. Systems without
epoll use the event loop's callbacks. Events are `select.POLLIN` and the like, which equal epoll's.
"""

from __future__ import annotations

import asyncio
import select
from collections.abc import Callable
from socket import SocketType
from typing import Final

Handler = Callable[[int], None]

_EVENTS_MAX: Final = 64  # then the event loop has its turn


class _EpollPoller:
    """Calls the handler of each ready socket with its events, also if an earlier one has closed it."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._epoll = select.epoll()
        self._handlers: dict[int, Handler] = {}
        self._loop.add_reader(self._epoll.fileno(), self._dispatch)

    def add(self, connection: SocketType, events: int, handler: Handler) -> None:
        """Watch a socket until `remove`, which must come before it is closed."""
        self._epoll.register(fd := connection.fileno(), events)
        self._handlers[fd] = handler

    def change(self, connection: SocketType, events: int) -> None:
        """Watch for other events. With none, an error or a hang-up is still reported, once."""
        self._epoll.modify(connection.fileno(), events or select.EPOLLET)

    def remove(self, connection: SocketType) -> None:
        """Stop watching a socket, if it is watched."""
        if self._handlers.pop(fd := connection.fileno(), None) is not None:
            self._epoll.unregister(fd)

    def close(self) -> None:
        """Stop all callbacks."""
        self._loop.remove_reader(self._epoll.fileno())
        self._epoll.close()

    def _dispatch(self) -> None:
        # All are looked up first: a handler may close a descriptor, and the next may get its number.
        ready = [(self._handlers[fd], events) for fd, events in self._epoll.poll(0, _EVENTS_MAX)]
        for handler, events in ready:
            handler(events)


class _LoopPoller:
    """The same on any event loop. A socket's error shows only at its next read or write."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._handlers: dict[SocketType, Handler] = {}

    def add(self, connection: SocketType, events: int, handler: Handler) -> None:
        self._handlers[connection] = handler
        self.change(connection, events)

    def change(self, connection: SocketType, events: int) -> None:
        fd, handler = connection.fileno(), self._handlers[connection]
        self._loop.remove_reader(fd)
        self._loop.remove_writer(fd)
        if events & select.POLLIN:
            self._loop.add_reader(fd, handler, select.POLLIN)
        if events & select.POLLOUT:
            self._loop.add_writer(fd, handler, select.POLLOUT)

    def remove(self, connection: SocketType) -> None:
        if connection in self._handlers:
            self.change(connection, 0)
            del self._handlers[connection]

    def close(self) -> None:
        for connection in list(self._handlers):
            self.remove(connection)


Poller = _EpollPoller | _LoopPoller


def new_poller() -> Poller:
    """Return the fastest poller that this system has."""
    return _EpollPoller() if hasattr(select, "epoll") else _LoopPoller()
