"""What only services declare: how their health is asked, and how they are started again.

Parts of `JobSpec`, so the same rules hold: field names are on disk, new ones get a default.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Annotated, ClassVar, Final

import msgspec

from titan.ids import AttemptId, RunId
from titan.spec.versions import Since3, Since11, newer_values

HEALTH_KINDS: Final = ("tcp", "http", "command")
NO_LIMIT: Final = -1
LIFETIMES: Final = ("forever", "run")
UPDATES: Final = ("start_first", "stop_first")
STOP_SCOPES: Final = ("all", "main")
STOP_SIGNALS: Final = ("SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH")
DEFAULT_DRAIN_MS: Final = 10_000
DEFAULT_IDLE_MS: Final = 300_000
DEFAULT_WAKE_MS: Final = 120_000


class HealthSpec(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """One probe, asked again and again. `tcp` connects to the port, `http` wants an answer below 400."""

    kind: str = "tcp"
    path: str = "/"  # http
    argv: tuple[bytes, ...] = ()  # command: exactly one of argv and shell
    shell: bytes = b""
    interval_ms: int = 2_000
    timeout_ms: int = 2_000  # of one probe
    start_period_ms: int = 30_000  # failures before it was first healthy do not count for so long
    healthy_after: int = 1  # successes in a row
    unhealthy_after: int = 3  # failures in a row
    min_healthy_ms: Since3[int] = (
        5_000  # so long without a break before it replaces another version
    )


class RestartSpec(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """What happens when a service ends without being told to."""

    limit: int = NO_LIMIT  # starts again so many times in a row
    backoff_ms: int = 500  # before the first; doubles
    backoff_cap_ms: int = 30_000
    unhealthy_ms: int = 30_000  # unhealthy for so long: killed and started again; 0 never


class PortUse(msgspec.Struct, frozen=True, kw_only=True):
    """The replica that a worker last started on a port. A restored cluster learns it from the worker."""

    since: ClassVar[int] = 8
    port: int
    attempt: AttemptId
    run: RunId
    service: str  # the qualified name
    is_deployed: bool


class PublishedPort(msgspec.Struct, frozen=True, kw_only=True):
    """What became of a worker's attempt to open a published port on one of its addresses."""

    since: ClassVar[int] = 11
    host: str
    port: int
    is_open: bool
    problem: str = ""


class ReplicasSpec(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """How many replicas a service has. Between `min` and `max`, the number follows the targets."""

    since: ClassVar[int] = 7
    min: Annotated[int, newer_values({0: 11})]  # 0: it sleeps while nobody is connected
    max: int
    cpu_percent: int = 0  # per replica, of its `cpus` or else of one core; 0: no target
    connections: int = 0  # open connections per replica; 0: no target
    idle_ms: Since11[int] = 0  # without a connection before it sleeps; 0: the default
    wake_ms: Since11[int] = 0  # how long a connection waits for it; 0: the default


DEFAULT_HEALTH: Final = HealthSpec()
DEFAULT_RESTART: Final = RestartSpec()


def why_not_published(publish: int, *, port: int, lifetime: str) -> str:
    """Return why a service with this `port` and `lifetime` cannot publish that port, or ""."""
    if publish and publish == port:
        return "must differ from `port`, on which a replica listens; write `port: 0`"
    return "cannot be combined with `lifetime: run`" if publish and lifetime == "run" else ""


def variable_of(service: str) -> str:
    """The environment variable with a service's address."""
    plain = re.sub("[^A-Za-z0-9]", "_", service).encode().upper().decode()
    return f"TITAN_SERVICE_{plain}"


def shared_variable(services: Iterable[str]) -> str:
    """Why one job cannot have the addresses of all these services, or ""."""
    seen: dict[str, str] = {}
    for name in services:
        if (other := seen.setdefault(variable_of(name), name)) != name:
            return f"'{other}' and '{name}' would both set {variable_of(name)}"
    return ""
