"""Counts the worker resources that live attempts take, except slots, for which they may queue there."""

from __future__ import annotations

from titan.fsm.state.model import Attempt, Job, State, Worker
from titan.spec.gpu_shares import MILLI, taken


def occupy(worker: Worker, job: Job, attempt: Attempt) -> None:
    """Count one more attempt of the job in what its worker has `used`."""
    if attempt.process in worker.shared:
        worker.shared[attempt.process] += 1
        return
    if attempt.process:  # sorted, so that the order is the same after a snapshot
        worker.shared = dict(sorted([*worker.shared.items(), (attempt.process, 1)]))
    used, asked = worker.used, job.demand.resources
    if MILLI in worker.resources:
        asked = taken(asked, worker.resources)
    for name, amount in asked:
        if amount and name != "slots":
            used[name] = used.get(name, 0) + amount


def vacate(worker: Worker, job: Job, attempt: Attempt) -> None:
    """Count one attempt of the job less; nothing is left of what nobody uses."""
    if attempt.process:
        worker.shared[attempt.process] -= 1
        if worker.shared[attempt.process]:
            return
        del worker.shared[attempt.process]
    used, asked = worker.used, job.demand.resources
    if MILLI in worker.resources:
        asked = taken(asked, worker.resources)
    for name, amount in asked:
        if amount and name != "slots":
            used[name] -= amount
            if not used[name]:
                del used[name]


def count_anew(state: State, worker: Worker) -> None:
    """Recount what attempts take of a worker, which may depend on the resources that it now offers."""
    worker.used, worker.lenders, worker.shared = {}, {}, {}
    for number in worker.live:
        attempt = state.attempts[number]
        if attempt.lent is None:
            occupy(worker, state.runs[attempt.run].jobs[attempt.job], attempt)
        else:
            worker.lenders[number] = None
