"""The service proxy process: listens on a worker's stable addresses, as the worker configures it.

It needs neither a leader nor, for `linger_ms`, a worker. It ignores SIGTERM, because jobs that are
stopped together with the worker still need their services.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import resource
import select
import signal
import socket
from collections.abc import Callable
from functools import partial
from socket import SocketType
from typing import Final

import uvloop
from msgspec.structs import replace

from titan.common.system_calls import raise_file_limit
from titan.exec import own_release
from titan.exec.proxy import control
from titan.exec.proxy.balancer import Balancer
from titan.exec.proxy.control import Config, Listener, ListenerId, Status
from titan.exec.proxy.poller import new_poller
from titan.exec.proxy.relay import configure
from titan.limits import PROXY_CONNECTIONS_MAX, PROXY_CONTROL_BYTES_MAX, PUBLISHED_CONNECTIONS_MAX

_STATUS_PERIOD_S: Final = 0.25
_ACCEPT_RETRY_S: Final = 0.1
_FIRST_WORKER_S: Final = 1.0  # it has connected before this process was started
_FILES_WANTED: Final = 1 << 20  # Linux's usual maximum
_IP_FREEBIND: Final = 15  # Python 3.11 lacks the name


class Proxy:
    """The listeners and their connections."""

    def __init__(self) -> None:
        self.config = Config()
        self._poller = new_poller()
        self._balancer = Balancer(self._poller)
        self._peers: frozenset[str] = frozenset()
        self._listeners: dict[ListenerId, tuple[Listener, socket.socket]] = {}
        self._errors: dict[ListenerId, str] = {}
        self._share = 0  # of connections, for each published port

    def configure(self, config: Config) -> None:
        """Open and close listeners. Connections outlive the listener that accepted them."""
        self._balancer.update(config.routes, lost=config.lost)
        self._peers = frozenset(config.peers)
        self._errors = {}
        for gone in self._listeners.keys() - {listener.id for listener in config.listeners}:
            self._close(gone)
        for listener in config.listeners:
            if listener.id not in self._listeners:
                self._open(listener)
        published = [one for one in config.listeners if one.id.scope == control.ANYONE]
        self._share = _published_connections_max() // max(1, len(published))
        blocked = (one for one in published if one.id in self._errors)
        self.config = replace(config, listeners=(*self.status().listeners, *blocked))

    async def stand_by(self) -> None:
        """Open each published port as soon as the process that has it lets go, also without a worker."""
        while True:
            await asyncio.sleep(_STATUS_PERIOD_S)
            for listener in self.config.listeners if self._errors else ():
                if self._errors.pop(listener.id, ""):
                    self._open(listener)

    def status(self) -> Status:
        """What to tell the worker."""
        return Status(
            listeners=tuple(listener for listener, _ in self._listeners.values()),
            errors=tuple(self._errors.items()),
            connections=self._balancer.connections(),
            counts=self._balancer.counts(),
            index=self.config.index,
            uses=self._balancer.uses(),
        )

    def report_to(self, tell: Callable[[], None]) -> None:
        """Call `tell` when a status must not wait for its period."""
        self._balancer.on_sleeper_called = tell

    async def close(self) -> None:
        """Close the listeners and reset all connections."""
        for name in list(self._listeners):
            self._close(name)
        await self._balancer.close()
        self._poller.close()

    def _open(self, listener: Listener) -> None:
        try:
            bound = _listen(listener)
        except OSError as error:
            self._errors[listener.id] = f"cannot listen on {listener.host}: {error.strerror}"
            return
        listener = replace(listener, port=bound.getsockname()[1])
        self._listeners[listener.id] = (listener, bound)
        self._watch(bound, listener)

    def _close(self, name: ListenerId) -> None:
        _, bound = self._listeners.pop(name)
        self._poller.remove(bound)
        bound.close()

    def _watch(self, bound: socket.socket, listener: Listener) -> None:
        if bound.fileno() >= 0:
            accept = partial(self._accept, bound, int(bound.family), listener)
            self._poller.add(bound, select.POLLIN, accept)

    def _accept(self, bound: socket.socket, family: int, listener: Listener, _events: int) -> None:
        try:
            # The wrapper, `accept`, takes several times as long as the system call.
            fd, source = bound._accept()  # type: ignore[attr-defined]
        except (BlockingIOError, ConnectionError):
            return
        except OSError:  # out of descriptors; the backlog keeps the connection
            self._poller.remove(bound)
            asyncio.get_running_loop().call_later(_ACCEPT_RETRY_S, self._watch, bound, listener)
            return
        client = SocketType(family, socket.SOCK_STREAM, 0, fd)
        if self._has_room(listener.id) and self.admits(source[0], listener):
            self._balancer.serve(client, listener.id)
        else:
            self._balancer.refuse(client)

    def _has_room(self, name: ListenerId) -> bool:
        """Outsiders can use up neither the connections of jobs nor those of another published port."""
        if name.scope == control.ANYONE:
            return self._balancer.clients[name] < self._share
        return self._balancer.insiders < PROXY_CONNECTIONS_MAX

    def admits(self, source: str, listener: Listener) -> bool:
        """Whether a client at this IP address may connect. Only published ports admit outsiders."""
        if source == listener.host or listener.id.scope in (control.MACHINE, control.ANYONE):
            return True
        if source in self._peers or not listener.subnet:
            return source in self._peers
        return ipaddress.ip_address(source) in ipaddress.ip_network(listener.subnet)


def _published_connections_max() -> int:
    """They may take half of the descriptors, and each connection needs two."""
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return min(PUBLISHED_CONNECTIONS_MAX, files // 4)


def _listen(listener: Listener) -> socket.socket:
    with socket.socket(socket.AF_INET6 if ":" in listener.host else socket.AF_INET) as bound:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if listener.subnet:  # Podman creates its bridge with the first container
            bound.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        if bound.family == socket.AF_INET6:  # so that `::` opens no IPv4 address
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        configure(bound)
        bound.bind((listener.host, listener.port))
        bound.listen(socket.SOMAXCONN)
        bound.setblocking(False)
        return bound.dup()


async def _serve_worker(proxy: Proxy, link: socket.socket) -> None:
    """Follow one worker process until it disconnects."""
    reader, writer = await asyncio.open_unix_connection(sock=link, limit=PROXY_CONTROL_BYTES_MAX)
    writer.write(control.encode(proxy.config))
    told: Status | None = None

    def tell() -> None:
        nonlocal told
        if (
            writer.is_closing()
            or writer.transport.get_write_buffer_size() > PROXY_CONTROL_BYTES_MAX
        ):
            return
        if (status := proxy.status()) != told:
            writer.write(control.encode(status))
            told = status

    proxy.report_to(tell)
    with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.IncompleteReadError):
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_STATUS_PERIOD_S):
                    proxy.configure(control.decode_config(await reader.readuntil()))
                told = None
            tell()


async def serve(workers: socket.socket) -> None:
    """Serve the worker processes that connect, one after the other."""
    loop, proxy, wait_s = asyncio.get_running_loop(), Proxy(), _FIRST_WORKER_S
    workers.setblocking(False)
    standing_by = asyncio.create_task(proxy.stand_by(), name="published ports")
    with contextlib.suppress(TimeoutError):
        while wait_s:
            link, _ = await asyncio.wait_for(loop.sock_accept(workers), wait_s)
            await _serve_worker(proxy, link)
            wait_s = proxy.config.linger_ms / 1000
    workers.close()
    standing_by.cancel()
    await asyncio.wait([standing_by])
    await proxy.close()


def main(fd: int) -> None:
    """Run with the listening control socket `fd`."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR2):
        signal.signal(number, signal.SIG_IGN)
    own_release.hold()
    raise_file_limit(_FILES_WANTED)
    uvloop.run(serve(socket.socket(fileno=fd)))
