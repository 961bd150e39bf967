"""Storage over HTTP: usage, budgets and the deletion of finished runs."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from titan.api.rules import Can
from titan.api.storage import PruneRuns, StorageView, budget_command
from titan.limits import DURATION_MS_MAX
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, Page
from titan.master.http.schedules import Effect
from titan.wire.messages import GetStorage


class StorageBudgetBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Bytes, a size such as `"2GiB"`, or `"default"`. An omitted budget is unchanged."""

    memory: int | str | None = None
    disk: int | str | None = None


class PruneBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Runs that finished at least this long ago are deleted."""

    older_than_ms: Annotated[int, msgspec.Meta(ge=0, le=DURATION_MS_MAX)]


class Pruned(msgspec.Struct, frozen=True):
    """The number of runs that were deleted."""

    runs: int


async def list_storage(api: Api, call: Call) -> Page[StorageView]:
    """As last measured: pages poll this."""
    found = await api.gateway.storage(api.admitted(GetStorage()), forwarded=False)
    return Page(msgspec.msgpack.decode(found.value, type=list[StorageView]))


async def set_budget(api: Api, call: Call) -> Effect:
    """The name is a namespace, or `*` for the cluster."""
    command = budget_command(call.path["name"], memory=call.body.memory, disk=call.body.disk)
    done = await api.write(command, key=call.idempotency_key)
    return Effect(done.index, bool(done.value))


async def prune(api: Api, call: Call) -> Pruned:
    """In the request's namespace."""
    total, command = 0, PruneRuns(older_than_ms=call.body.older_than_ms)
    while deleted := (await api.write(command, key="")).value:
        total += deleted
    return Pruned(total)


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/storage", Can.VIEW, list_storage, "Get storage usage and budgets",
             Page[StorageView]),
    Endpoint("PUT", "/api/v1/storage/budgets/{name}", Can.OPERATE, set_budget, "Set storage budgets",
             Effect, body=StorageBudgetBody, role_in="default"),
    Endpoint("POST", "/api/v1/storage/prune", Can.OPERATE, prune, "Delete finished runs", Pruned,
             body=PruneBody),
)  # fmt: skip
