"""What a service declares."""

from __future__ import annotations

from typing import Final

from titan.spec import service_values
from titan.spec.fields.field import Field

SERVICES: Final[tuple[Field, ...]] = (
    Field(
        "port",
        "port",
        service_values.port,
        service_values.PORT_SCHEMA,
        "Port that a service listens on, passed as $TITAN_PORT. 0 assigns one automatically.",
        per_job=False,
    ),
    Field(
        "health",
        "health",
        service_values.health,
        service_values.HEALTH_SCHEMA,
        "Service health check: tcp, http: /path or command; interval, timeout, start_period, thresholds.",
        verbatim=True,
        per_job=False,
    ),
    Field(
        "restart",
        "restart",
        service_values.restart,
        service_values.RESTART_SCHEMA,
        "Service restart policy: limit, backoff, backoff_cap, unhealthy, in seconds.",
        per_job=False,
    ),
)
