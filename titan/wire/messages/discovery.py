"""Stable addresses of services: between the leader and workers that read version 7."""

import msgspec

from titan.ids import AttemptId, JobId, RunId, WorkerId
from titan.spec.service import PublishedPort
from titan.wire.messages.base import Message


class ServiceKey(msgspec.Struct, frozen=True, kw_only=True):
    """What a stable address stands for: the service of `run`, or else the deployed one of that name."""

    namespace: str
    name: JobId
    run: RunId = RunId("")
    is_private: bool = False  # to `run`: the deployed one counts only if it has replaced this one


class ServiceEndpoint(msgspec.Struct, frozen=True, kw_only=True):
    """Where one replica listens."""

    attempt: AttemptId
    worker: WorkerId
    address: str
    beacon: int = 0  # a port of the same host: see `titan/exec/proxy/beacons.py`


class ServiceRoute(msgspec.Struct, frozen=True, kw_only=True):
    """Where new connections to a service go. Without endpoints they wait, unless it `is_stopped`."""

    key: ServiceKey
    endpoints: tuple[ServiceEndpoint, ...] = ()
    is_stopped: bool = False
    wake_ms: int = 0  # of a service that may sleep: how long connections wait for it
    sleep: int = 0  # identifies the sleep for which the endpoints are withdrawn


class RouteUse(msgspec.Struct, frozen=True, kw_only=True):
    """The clients that one proxy has for a route."""

    key: ServiceKey
    clients: int  # relayed or waiting
    accepted: int  # a total, which reveals connections that began and ended between two reports
    sleep: int  # of the route in effect


class ProxyCounts(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The connections of a worker's proxy. The last three are totals since its process started."""

    open: int = 0
    waiting: int = 0  # for a replica
    relayed: int = 0
    refused: int = 0
    connect_failures: int = 0


class WatchServices(Message, frozen=True, kw_only=True, tag="services.watch"):
    """Note, repeated on every change and registration. The services that the worker's proxy serves.

    `connections` has every endpoint that the proxy routes to or is still connected to.
    """

    keys: tuple[ServiceKey, ...] = ()
    connections: tuple[tuple[ServiceEndpoint, int], ...] = ()
    index: int = 0  # of the `ServiceRoutes` that the proxy follows
    published: tuple[PublishedPort, ...] = ()
    uses: tuple[RouteUse, ...] | None = None  # None from an older worker or proxy


class ServiceRoutes(Message, frozen=True, kw_only=True, tag="services.routes"):
    """Note, repeated on every change. The routes of all services that the worker watches."""

    epoch: int
    routes: tuple[ServiceRoute, ...] = ()
    lost: tuple[AttemptId, ...] = ()  # superseded, on a worker that cannot be told to stop them
    peers: tuple[str, ...] = ()  # hosts of the cluster's workers, which may connect too
    index: int = (
        0  # of the log, if ports are withheld until the worker has dropped its older routes
    )
    published: dict[int, ServiceKey] = {}  # the ports that the worker is to open
