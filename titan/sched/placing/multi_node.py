"""Workers for a multi-node job: one for each rank, all with room now, or none. Never pre-filled."""

from __future__ import annotations

from titan.sched.demand import Need
from titan.sched.workers.fleet import Pool, Veto
from titan.sched.workers.worker_load import FULL, SATURATED, WorkerLoad


def choose_ranks(pool: Pool, need: Need, *, veto: Veto | None = None) -> list[WorkerLoad]:
    """Return the least loaded workers in order of rank; empty when too few have room."""
    if len(pool.members) < need.nodes:
        return []
    chosen: dict[WorkerLoad, None] = {}

    def is_out(load: WorkerLoad) -> bool:
        # A worker without services has told neither its host nor its ports.
        return load in chosen or not load.offers_services or (veto is not None and veto(load))

    below = FULL if need.slots else SATURATED + 1
    while len(chosen) < need.nodes:
        load = pool.pick(need, below=below, queued=False, veto=is_out)
        if load is None:
            break
        chosen[load] = None
    pool.restore()  # the next job of the lane may use the same workers
    return list(chosen) if len(chosen) == need.nodes else []
