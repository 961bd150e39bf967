"""The part of `titan why` about capacity that services keep, and about services that are deferred."""

from __future__ import annotations

import msgspec

from titan.fsm.state.model import Job, Run, State
from titan.sched.demand import Need
from titan.sched.explain_types import Binding, Remedy, Verdict, Why
from titan.sched.hold import JobKey
from titan.sched.placing.services import ELECTION
from titan.sched.planner import Planner
from titan.sched.why.remedies import some
from titan.sched.workers import filters

STARVES = Binding(
    "reserved",
    "it has `lifetime: run`, and with the free room it would leave none for the jobs that such "
    "services serve",
    Remedy(kind="free", text="completion of other jobs or runs, or more workers or quota"),
)


def deferred(planner: Planner, run: Run, job: Job) -> Binding | None:
    """Why a ready service is not queued, if it is deferred."""
    cause = planner.services.deferred.get((run.id, job.id))
    if cause != ELECTION:
        return None if cause is None else STARVES
    workers = some(list(planner.services.awaited)) or "workers"
    text = f"the leader is new, and waits briefly for {workers} to connect so that services spread"
    return Binding("no_session", text, Remedy(kind="nothing", text="a moment"))


def with_kept_room(why: Why, state: State, planner: Planner, need: Need) -> Why:
    """If a worker would have room but for what a service keeps there, say that instead."""
    if why.code not in ("slots", "resources"):
        return why
    for load in filter(None, map(planner.fleet.loads.get, planner.fleet.kept)):
        if not load.kept or filters.closed(load) or filters.is_unfit(load, need):
            continue
        rest = load.with_only(
            state.workers[load.id], (*load.held.values(), *load.proposed.values())
        )
        if not filters.lacks_room(rest, need) and not filters.lacks_slots(rest, need):
            owner = kept_for(state, load.kept[0].job, asking=state.runs[why.run])
            verdicts = [
                Verdict(load.id, "reserved", "reserved", f"is {owner}")
                if one.worker == load.id
                else one
                for one in why.workers
            ]
            text = f"the free room on worker {load.id} is {owner}"
            return msgspec.structs.replace(why, code="reserved", text=text, workers=tuple(verdicts))
    return why


def kept_for(state: State, owner: JobKey, *, asking: Run) -> str:
    """The end of a sentence about kept capacity."""
    if state.runs[owner[0]].namespace != asking.namespace:
        return "kept for a service of another namespace"
    return f"kept for service '{owner[1]}' of run {owner[0]} until it starts again or is replaced"
