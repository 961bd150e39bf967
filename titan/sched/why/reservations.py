"""The part of `titan why` about reservations: the job's own, and those that keep it from free room."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.fsm.state.model import State
from titan.sched.explain_types import Verdict, Why
from titan.sched.planner import Planner
from titan.sched.ready.lane import Lane
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.timing.estimates import Remaining
from titan.sched.why.outlook import in_about
from titan.sched.why.remedies import some
from titan.sched.why.survey import Sample
from titan.sched.workers import filters

COULD_DELAY: Final = "which this job could delay"


def with_own_reservation(why: Why, planner: Planner, lane: Lane, *, now_ms: int) -> Why | None:
    """The answer for a job that workers are reserved for; None for any other."""
    head, left = planner.queue.head(lane), planner.reservations.start_of(lane.key, now_ms=now_ms)
    if left is None or why.code == "next" or (head.run, head.job) != (why.run, why.job):
        return None
    workers = list(planner.reservations.by_lane[lane.key].workers)
    subject = f"worker {workers[0]} is" if len(workers) == 1 else f"workers {some(workers)} are"
    text = f"{why.text}; {subject} reserved for it{when_free(left)}"
    return msgspec.structs.replace(why, text=text, starts_in_ms=known_ms(left))


def with_other_reservations(
    why: Why, state: State, planner: Planner, entry: ReadyJob, lane: Lane, *, sample: Sample
) -> Why:
    """If the workers that have room are reserved for other jobs, say that instead."""
    if why.code != "behind":
        return why
    reserved = filter(None, map(planner.fleet.loads.get, planner.fleet.reserved))
    usable = planner.reservations.usable(lane, among={*sample, *reserved})
    roomy = [one for one in usable if not filters.trace(one, lane.need)]
    taken = {
        load.id: _holder(
            state, planner.reservations.by_lane[planner.fleet.reserved[load.id]].head, entry
        )
        for load in roomy
        if planner.reservations.is_for_another(load, lane, entry)
    }
    if not taken or len(roomy) - len(taken) >= lane.need.nodes:
        return why
    worker, holder = next(iter(taken.items()))
    verdicts = [
        Verdict(one.worker, "reserved", "reserved", f"is reserved for {taken[one.worker]}")
        if one.worker in taken
        else one
        for one in why.workers
    ]
    text = f"the room on worker {worker} is reserved for {holder}, {COULD_DELAY}"
    return msgspec.structs.replace(why, code="reserved", text=text, workers=tuple(verdicts))


def known_ms(left: Remaining) -> int:
    """The time for `Why.starts_in_ms`: 0 without grounds."""
    return left.ms if left.is_known else 0


def when_free(left: Remaining) -> str:
    """The end of a sentence about a reservation."""
    return f", with enough free {in_about(left.ms)}" if known_ms(left) else ""


def _holder(state: State, holder: ReadyJob, asking: ReadyJob) -> str:
    run = state.runs.get(holder.run)
    if run is None or run.namespace != state.runs[asking.run].namespace:
        return "a job of another namespace"
    return f"'{holder.job}' of run {holder.run}"
