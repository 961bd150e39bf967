"""Pauses over HTTP: what starts nothing new, and letting it go on."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.pauses import ListPauses, PauseView
from titan.api.rules import Can
from titan.master.http.api import Api
from titan.master.http.derived import reads
from titan.master.http.endpoint import Call, ChangeReason, Endpoint, Page, ReadQuery
from titan.master.http.schedules import Effect


class PauseOrder(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A pause request. `by` names the requester if the caller is not authenticated."""

    reason: str = ""
    by: str = ""


async def pause(api: Api, call: Call) -> Effect:
    """Nothing new starts; what runs may end."""
    order: PauseOrder = call.body
    return await _set(api, call, is_paused=True, reason=order.reason, by=order.by)


async def resume(api: Api, call: Call) -> Effect:
    """What waited goes on."""
    return await _set(api, call, is_paused=False, reason=call.body.reason)


async def _set(api: Api, call: Call, *, is_paused: bool, reason: str, by: str = "") -> Effect:
    run, pipeline = call.path.get("run"), call.path.get("name", "")
    done = await api.operations(key=call.idempotency_key, by=by).set_pause(
        run, pipeline=pipeline, everything=not (run or pipeline), is_paused=is_paused, reason=reason
    )
    return Effect(done.index, bool(done.value))


_PAUSED: Final = (
    ("/api/v1/runs/{run}", "a run", Can.CHANGE_RUNS),
    ("/api/v1/pipelines/{name}", "all runs of a pipeline", Can.OPERATE),
    ("/api/v1/cluster", "everything", Can.OPERATE),
)
ENDPOINTS: Final = (
    reads("/api/v1/pauses", ListPauses, "List pauses", Page[PauseView], ReadQuery),
    *(
        Endpoint("POST", f"{path}/pause", can, pause, f"Pause {what}", Effect, body=PauseOrder)
        for path, what, can in _PAUSED
    ),
    *(
        Endpoint("POST", f"{path}/resume", can, resume, f"Resume {what}", Effect, body=ChangeReason)
        for path, what, can in _PAUSED
    ),
)
