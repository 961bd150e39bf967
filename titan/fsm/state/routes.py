"""The record of a worker whose proxy has routes to services: see `titan/fsm/replicas/routes.py`."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.ids import RunId


class StaleRoute(msgspec.Struct, frozen=True, kw_only=True):
    """A port that a replica has left, and that the worker may still connect to."""

    since: ClassVar[int] = 8
    machine: str
    host: str  # which outlasts a reboot, unlike `machine`; "" for loopback
    port: int  # 0 after a restore: any port of any machine
    service: str  # the qualified name
    run: RunId
    is_deployed: bool
    index: int  # of the log; route tables from then on lack it


class RouteHolder(msgspec.Struct, kw_only=True):
    """Outlives the worker's record, for as long as it has stale routes."""

    since: ClassVar[int] = 8
    name: str
    services: dict[str, None] = {}  # the qualified names of those that its jobs have used
    stale: tuple[StaleRoute, ...] = ()  # oldest first
