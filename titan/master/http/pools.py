"""Pools over HTTP: what there is, and more workers by hand. Why a job waits for them."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from titan.api.blockers import DeadlockView, ListDeadlocks
from titan.api.rules import Can
from titan.api.workers import ListPools, PoolView, RecordLaunch, RemovePool, SetPool, option_texts
from titan.ids import RunId, new_launch_id
from titan.limits import LAUNCHES_PER_COMMAND_MAX
from titan.master.http.api import Api
from titan.master.http.derived import reads, writes
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery
from titan.sched.explain_types import Why
from titan.spec.worker_policy import worker_policy
from titan.wire.messages import ExplainJob, JobExplained


class Launches(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The number of workers to launch."""

    count: Annotated[int, msgspec.Meta(ge=1, le=LAUNCHES_PER_COMMAND_MAX)] = 1


class Launched(msgspec.Struct, frozen=True):
    """The launches were recorded at log position `index`."""

    index: int
    count: int


class PoolSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """All settings of a pool; omitted ones get their defaults. `options` are the provider's."""

    provider: str = "local"
    options: dict[str, str | int | float | bool | list[str]] = {}
    capabilities: tuple[str, ...] = ()
    slots: int = 1
    resources: dict[str, int] = {}
    workers_min: int = 0
    workers_max: int = 1
    idle_ms: int = 300_000
    cooldown_ms: int = 5_000
    register_ms: int = 60_000
    url: str = ""
    secret_name: str = ""
    permanent: bool = False
    namespaces: tuple[str, ...] = ()
    requires_isolation: bool = False
    time_limit_ms: int = 0


class PoolChange(msgspec.Struct, frozen=True):
    """The change was committed at log position `index`."""

    index: int


async def set_pool(api: Api, call: Call) -> PoolChange:
    """Most providers also require an admin."""
    fields = msgspec.structs.asdict(call.body)
    fields["options"] = option_texts(fields["options"])
    policy = worker_policy(
        fields.pop("namespaces"), requires_isolation=fields.pop("requires_isolation")
    )
    command = SetPool(name=call.path["pool"], policy=policy, **fields)
    return PoolChange((await api.write(command, key=call.idempotency_key)).index)


async def launch(api: Api, call: Call) -> Launched:
    """Whatever the autoscaler thinks, up to the pool's maximum."""
    names = tuple(new_launch_id() for _ in range(call.body.count))
    command = RecordLaunch(pool=call.path["pool"], launches=names)
    done = await api.write(command, key=call.idempotency_key)
    return Launched(done.index, done.value)


async def why(api: Api, call: Call) -> Why:
    """The leader's planner is asked, so this is as fresh as a consistent read."""
    question = ExplainJob(job=call.path["job"], run=RunId(call.path["run"]))
    answer = await api.gateway.ask(api.admitted(question), JobExplained)
    return msgspec.msgpack.decode(answer.why, type=Why)


ENDPOINTS: Final = (
    reads("/api/v1/pools", ListPools, "List worker pools", Page[PoolView], ReadQuery),
    Endpoint("PUT", "/api/v1/pools/{pool}", Can.OPERATE, set_pool, "Create or replace a pool",
             PoolChange, body=PoolSettings, role_in="default"),
    writes("DELETE", "/api/v1/pools/{pool}", RemovePool, "Remove a pool", PoolChange,
           role_in="default", renamed={"pool": "name"}),
    Endpoint("POST", "/api/v1/pools/{pool}/launches", Can.OPERATE, launch,
             "Launch workers in a pool", Launched, body=Launches, role_in="default"),
    Endpoint("GET", "/api/v1/runs/{run}/jobs/{job}/why", Can.VIEW, why,
             "Explain why a job is not running", Why),
    reads("/api/v1/deadlocks", ListDeadlocks, "List deadlocks", Page[DeadlockView], ReadQuery),
)  # fmt: skip
