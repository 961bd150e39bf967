"""Workers over HTTP."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from titan.api.fleet import Beat, FleetStatus
from titan.api.operations.declarations import Affected, Changed
from titan.api.rules import Can
from titan.api.security import Bar
from titan.api.workers import SetWorkerMode
from titan.ids import RunId
from titan.master.http.api import Api
from titan.master.http.derived import writes
from titan.master.http.endpoint import Call, Endpoint
from titan.master.http.operations import Planned
from titan.master.metrics.throughput import BEAT_MS
from titan.wire.messages import AskFleet


class Mode(Planned, frozen=True, forbid_unknown_fields=True):
    """`open` accepts jobs, `cordoned` accepts no new jobs, and `draining` finishes its jobs and
    exits.

    When draining, jobs still running after `timeout_ms` are killed and rescheduled; 0 kills them
    immediately. `reason` is recorded in the audit log.
    """

    mode: Literal["open", "cordoned", "draining"]
    timeout_ms: int | None = None
    reason: str = ""


class Barring(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`lift` restores the worker's access instead of revoking it."""

    lift: bool = False


async def bar(api: Api, call: Call) -> Changed:
    """At once, whatever its certificate says; its jobs run elsewhere."""
    command = Bar(holder=f"worker/{call.path['worker']}", lift=call.body.lift)
    return Changed((await api.write(command, key=call.idempotency_key)).index)


class PulseView(msgspec.Struct, frozen=True):
    """Samples recorded by this master, oldest first, one every `beat_ms`."""

    beat_ms: int
    beats: list[Beat]


class FleetQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`whole` adds an `overview` of runs and workers; `run` adds that run's jobs."""

    whole: bool = False
    run: str = ""


async def fleet(api: Api, call: Call) -> FleetStatus:
    """The leader is asked, so there is no answer while nobody leads."""
    query: FleetQuery = call.query
    ask = AskFleet(whole=query.whole or bool(query.run), run=RunId(query.run))
    return await api.reads.fleet(api.admitted(ask))


async def pulse(api: Api, call: Call) -> PulseView:
    """Of this master, from memory."""
    return PulseView(BEAT_MS, list(api.pulse.beats))


ENDPOINTS: Final = (
    writes("POST", "/api/v1/workers/{worker}/mode", SetWorkerMode,
           "Cordon, drain or uncordon a worker", Affected, body=Mode, role_in="default"),
    Endpoint("POST", "/api/v1/workers/{worker}/bar", Can.MANAGE_ACCESS, bar,
             "Revoke or restore a worker's access", Changed, body=Barring),
    Endpoint("GET", "/api/v1/fleet", Can.VIEW, fleet,
             "Get worker heartbeats and queue depths from the leader",
             FleetStatus, FleetQuery),
    Endpoint("GET", "/api/v1/pulse", Can.VIEW, pulse,
             "Get throughput and latency for the last 15 minutes, as measured by this master",
             PulseView),
)  # fmt: skip
