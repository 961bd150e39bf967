"""How many connections a master holds: what the process may open, less what its own files need."""

from __future__ import annotations

import resource
from typing import Final, NamedTuple

from titan.common.system_calls import raise_file_limit
from titan.limits import CONNECTIONS_MAX, DESCRIPTORS_RESERVED, HTTP_CONNECTIONS_MAX

WANTED: Final = CONNECTIONS_MAX + HTTP_CONNECTIONS_MAX + DESCRIPTORS_RESERVED


class Room(NamedTuple):
    """At most so many at once: of masters, workers and clients, and of HTTP."""

    cluster: int
    http: int


def room() -> Room:
    """For this process, by its limit on open files."""
    allowed, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if allowed == resource.RLIM_INFINITY:
        allowed = WANTED
    free = max(2, allowed - DESCRIPTORS_RESERVED)
    http = min(HTTP_CONNECTIONS_MAX, max(1, free // 4))
    return Room(min(CONNECTIONS_MAX, free - http), http)


def make_room() -> None:
    """Let this process open as many files as all connections need, or as the machine lets it.

    Machines allow 1,024 at first and far more to who asks.
    """
    raise_file_limit(WANTED)
