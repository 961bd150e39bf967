"""Repairs over HTTP."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from titan.api import repairs
from titan.api.code import GetCode
from titan.api.mutations import UseCode
from titan.api.repair_batches import Repairer
from titan.api.repairs import PlanRepair, Repaired, RepairPlan, RepairRun, RepairView, RunRepair
from titan.api.rules import Can
from titan.api.runs import GetRun
from titan.api.schedules import StopBackfill
from titan.errors import UserError
from titan.fsm.kernel.outcomes import Applied, Outcome
from titan.ids import RunId
from titan.limits import REPAIR_RUNS_MAX, REPAIR_WRITES_AT_ONCE
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint
from titan.master.process.slices import in_slices


class RepairRequest(repairs.Repair, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A repair, as for the preview, with who asks for it and why."""

    by: str = ""
    reason: str = ""


# Generated clients know the schema by this name.
class Repair(repairs.Repair, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A repair to preview. With `in_batches`, a selection of any size is listed in `batches`."""

    in_batches: bool = False


async def preview(api: Api, call: Call) -> RepairView:
    """What would happen to each run."""
    request: Repair = call.body
    return (await _repairer(api, request).plan(in_batches=request.in_batches)).view()


async def repair(api: Api, call: Call) -> RepairView:
    """Each run is repaired or refused by itself."""
    request: RepairRequest = call.body
    key, repairer = (
        call.idempotency_key,
        _repairer(api, request, by=request.by, note=request.reason),
    )
    # A key for each run of a large repair would displace the keys of all other clients.
    parts = {run: part for part, run in enumerate(request.batch or (), start=1)}

    def named(name: str) -> dict[str, Any]:
        return (
            {"key": key, "part": parts[RunId(name)]} if parts else {"key": key and f"{key}/{name}"}
        )

    async def write(command: RepairRun | StopBackfill) -> Any:
        name = command.run if isinstance(command, RepairRun) else f"backfill/{command.name}"
        return (await api.write(command, **named(name))).value

    plan = await repairer.plan()
    if not plan.batches:
        repairer.write = write
    view = await repairer.finish(plan)
    await api.catch_up()
    outcomes: dict[RunId, Outcome | None] = {}
    named_runs = parts or request.runs[:REPAIR_RUNS_MAX]
    async for runs in in_slices(named_runs, size=REPAIR_WRITES_AT_ONCE):
        outcomes |= {run: api.recall(**named(run)) for run in runs}
    return _completed(view, outcomes)


def _completed(view: RepairView, outcomes: Mapping[RunId, Outcome | None]) -> RepairView:
    """Account for every named run. One that an earlier try has repaired is in no later plan."""
    runs, others = {one.run: one for one in view.runs}, view.refused + view.left_out
    listed, gone = {one.run: one for one in others}, []
    for run, outcome in outcomes.items():
        if run not in runs and isinstance(outcome, Applied):
            known = replace(listed.get(run, RunRepair(run=run)), refused="")
            runs[run] = replace(known, **Repaired(*outcome.value)._asdict())
        elif run not in runs and run not in listed:
            gone.append(
                RunRepair(run=run, why="it does not match the selection, or needs no change")
            )
    return replace(
        view,
        runs=list(runs.values()),
        refused=[one for one in view.refused if one.run not in runs],
        left_out=[one for one in view.left_out if one.run not in runs] + gone,
    )


def _repairer(api: Api, asked: repairs.Repair, *, by: str = "", note: str = "") -> Repairer:
    async def read(query: PlanRepair) -> RepairPlan:
        await api.catch_up()  # a run that was just repaired at another master is not selected again
        plan: RepairPlan = await api.history.answer(query)
        return plan

    async def write(command: RepairRun | StopBackfill) -> Any:
        return (await api.write(command)).value

    code_for = partial(_code_of, api, RunId(asked.code))
    return Repairer(
        asked, read, api.history.answer, write, code_for, asyncio.gather, by=by, note=note
    )


async def _code_of(api: Api, source: RunId, target: RunId) -> UseCode:
    """Return the code of one detached call for another of the same task."""
    new, old = [await api.history.answer(GetRun(run=run)) for run in (source, target)]
    if new.name != old.name or {new.origin, old.origin} != {"detached"}:
        raise UserError(f"runs {source} and {target} are not detached calls of the same task")
    code = await api.history.answer(GetCode(run=source))
    if new.files_expired or not code.bundle:
        raise UserError(f"run {source} has no stored code")
    return UseCode(bundle=code.bundle, bundle_times=code.bundle_times)


ENDPOINTS: Final = (
    Endpoint("POST", "/api/v1/repairs/preview", Can.VIEW, preview, "Preview a repair", RepairView,
             body=Repair),
    Endpoint("POST", "/api/v1/repairs", Can.CHANGE_RUNS, repair,
             "Rerun, skip, mark as succeeded or cancel jobs in one run or many", RepairView,
             body=RepairRequest),
)  # fmt: skip
