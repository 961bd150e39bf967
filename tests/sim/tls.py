"""Real TLS over the simulated network: asyncio's own protocol, so each round trip of a handshake is there.

OpenSSL draws its own random bytes and reads the real clock. A run repeats its events, not its bytes.
"""

from __future__ import annotations

import asyncio
import ssl
from asyncio.sslproto import SSLProtocol
from collections.abc import Callable
from typing import Any


class _Secured(SSLProtocol):
    """Takes bytes as the simulated transport gives them."""

    def data_received(self, data: bytes) -> None:
        asyncio.protocols._feed_data_to_buffered_proto(self, data)


async def connect(
    loop: Any, factory: Callable[[], Any], host: str, port: int, *, context: ssl.SSLContext
) -> Any:
    """`create_connection` with `ssl`."""
    shaken, inner = loop.create_future(), factory()
    secured = _Secured(loop, inner, context, shaken, server_hostname=host)
    transport = secured._app_transport
    await loop.create_connection(lambda: secured, host, port)
    try:
        await shaken
    except BaseException:
        transport.close()
        raise
    return transport, inner


class SimDoor:
    """Stands for `titan.wire.endpoint.Door`, which needs sockets. With `tls`, all callers speak it."""

    def __init__(
        self, accept: Callable[[], Any], *, tls: ssl.SSLContext | None, has_room: Any
    ) -> None:
        self._loop: Any = asyncio.get_running_loop()
        self._let_in = lambda: (
            _Secured(self._loop, accept(), tls, None, server_side=True) if tls else accept()
        )

    def open(self, host: str, port: int, *, backlog: int) -> int:
        self._server = self._loop.network.serve(self._loop.current, self._let_in, host, port)
        return self._server.sockets[0].getsockname()[1]

    def close(self) -> None:
        self._server.close()
