"""What a worker and its service proxy tell each other: lines of JSON over a Unix socket.

After a worker restart the two may be different releases, so fields may only be added, with defaults.
"""

from __future__ import annotations

from typing import Final

import msgspec

from titan.ids import AttemptId
from titan.wire.messages.discovery import (
    ProxyCounts,
    RouteUse,
    ServiceEndpoint,
    ServiceKey,
    ServiceRoute,
)

# Who can connect to a listener, besides processes of this machine.
MACHINE: Final = "machine"
WORKERS: Final = "workers"
CONTAINERS: Final = "containers"
ANYONE: Final = "anyone"  # a published port


class ListenerId(msgspec.Struct, frozen=True):
    """A worker has at most one listener for each."""

    key: ServiceKey
    scope: str
    address: str = ""  # of a published port


class Listener(msgspec.Struct, frozen=True, kw_only=True):
    """One stable address."""

    id: ListenerId
    host: str
    port: int = 0  # 0: the proxy chooses
    subnet: str = ""  # of the containers


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """All that the proxy should do. It greets each worker with the one in effect."""

    listeners: tuple[Listener, ...] = ()
    routes: tuple[ServiceRoute, ...] = ()
    lost: tuple[AttemptId, ...] = ()  # connections to these are reset
    peers: tuple[str, ...] = ()
    linger_ms: int = 0  # it keeps running for this long without a worker
    index: int = 0  # of the leader's route table


class Status(msgspec.Struct, frozen=True, kw_only=True):
    """Sent after each `Config`, and when it has changed."""

    listeners: tuple[Listener, ...] = ()  # with their ports
    errors: tuple[tuple[ListenerId, str], ...] = ()  # why the others are not open
    connections: tuple[tuple[ServiceEndpoint, int], ...] = ()
    counts: ProxyCounts = ProxyCounts()
    index: int = 0  # of the `Config` in effect
    uses: tuple[RouteUse, ...] = ()


def encode(message: Config | Status) -> bytes:
    """One line."""
    return msgspec.json.encode(message) + b"\n"


decode_config = msgspec.json.Decoder(Config).decode
decode_status = msgspec.json.Decoder(Status).decode
