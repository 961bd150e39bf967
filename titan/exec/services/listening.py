"""Where a service is reached on a worker that found its own address, rather than being given one.

Such a worker exposes nothing: other machines get only what the service itself has bound. Its own machine
keeps using loopback, which many servers trust more than other addresses.
"""

from __future__ import annotations

import ipaddress
from typing import NamedTuple

from titan.config import LOOPBACK
from titan.exec.warden import procfs


class Hosts(NamedTuple):
    """At which hosts a service answers."""

    local: str  # for its own machine
    remote: str = ""  # for other machines; "" if it is `local`, or there is none


def observed(port: int, *, found_host: str) -> Hosts:
    """By the sockets that listen on the port. Blocks."""
    bound = procfs.listening_addresses(port)

    def covers(host: str) -> bool:
        address = ipaddress.ip_address(host)
        return any(
            one == address or (one.is_unspecified and one.version >= address.version)
            for one in bound
        )

    if not covers(found_host):
        return Hosts(LOOPBACK)
    return Hosts(LOOPBACK if covers(LOOPBACK) else found_host, found_host)
