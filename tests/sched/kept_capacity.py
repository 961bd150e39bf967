"""Whether a planner keeps for services exactly what the state says, counted from scratch."""

from __future__ import annotations

from collections import Counter

from titan.fsm.replicas.capacity import kept_by
from titan.fsm.state.model import State
from titan.sched.planner import Planner


def wrongly_kept(state: State, planner: Planner) -> str:
    """Describe the difference; "" if there is none."""
    due = Counter(
        (one.worker, one.owner, one.demand)
        for run in state.runs.values()
        for one in kept_by(state, run, proposed=planner._in_flight)
        if one.worker in state.workers
    )
    loads = planner.fleet.loads.values()
    kept = Counter((load.id, one.job, one.need.demand) for load in loads for one in load.kept)
    if kept != due:
        return f"services have lost {list(due - kept)}, and wrongly keep {list(kept - due)}"
    for load in loads:
        holds = (*load.held.values(), *load.proposed.values(), *load.kept)
        if load.count != len({hold.process or hold for hold in holds if not hold.is_lent}):
            return f"worker {load.id} counts {load.count} of {holds}"
    return ""
