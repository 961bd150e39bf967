"""Who holds the capacity that a ready job lacks: the wait-for graph's edges through workers and quotas.

Never used by apply. A pool or an absent worker that could bring room counts as room, so that no deadlock
is invented.
"""

from __future__ import annotations

from collections.abc import Iterable

from titan.fsm.replicas.capacity import ends_with_run
from titan.fsm.replicas.counts import name_of, wanted
from titan.fsm.replicas.deployments import key_of
from titan.fsm.rules.shared_slots import counted_once
from titan.fsm.rules.worker_policies import accepts
from titan.fsm.state.model import Attempt, Demand, Job, Run, State, Worker
from titan.limits import DEADLOCK_ABSENCE_MS
from titan.spec.gpu_shares import taken
from titan.spec.model import DEFAULT_CAPABILITY


def is_permanent(state: State, attempt: Attempt) -> bool:
    """Whether it is a service that only a person would stop."""
    run = state.runs[attempt.run]
    service, name = run.services.get(attempt.job), name_of(run, attempt.job)
    if service is None or service.out_ms or service.leaving_ms or ends_with_run(run, name):
        return False
    known, declared = state.services.get(key_of(run, name)), run.services.get(name)
    if declared is None or (known is not None and known.candidate):
        return False
    return declared.scale is None or (
        wanted(declared) == declared.scale.min
        and sum(bool(run.jobs[job].live) for job in run.services if name_of(run, job) == name)
        <= declared.scale.min
    )


def holders_of_room(state: State, run: Run, job: Job) -> list[Attempt] | None:
    """The attempts of which one must end before enough workers can take the job; None if none must."""
    tags = job.demand.requirement
    if any(
        not pool.is_removed and _offers(pool.capabilities, tags) for pool in state.pools.values()
    ):
        return None
    found: list[Attempt] = []
    nodes = job.nodes
    for worker in state.workers.values():
        is_absent = worker.is_gone and state.now_ms - worker.expired_ms >= DEADLOCK_ABSENCE_MS
        if is_absent or not _offers(worker.capabilities, tags) or not accepts(worker, run, job):
            continue
        if not _fits(worker, job.demand, beside=()):
            continue
        holders = _holders_on(state, worker, run, job)
        if holders is None:
            nodes -= 1
            if not nodes:
                return None
        else:
            found += holders
    return found


def _holders_on(state: State, worker: Worker, run: Run, job: Job) -> list[Attempt] | None:
    """None if the job fits once those have ended that wait for nothing."""
    services: list[Attempt] = []
    waiting: list[Attempt] = []
    for attempt in map(state.attempts.get, worker.live):
        if attempt is None:  # of another namespace
            continue
        if attempt.job in state.runs[attempt.run].services:
            services.append(attempt)
        elif job.id in run.services if attempt.lent is not None else attempt.claims:
            waiting.append(attempt)  # for a lock, or with a loan that a service cannot use
    for holders in (services, services + waiting):
        demands = (state.runs[one.run].jobs[one.job].demand for one in counted_once(holders))
        if not _fits(worker, job.demand, beside=demands):
            return [one for one in holders if not is_permanent(state, one)]
    return None


def _offers(capabilities: tuple[str, ...], tags: tuple[str, ...]) -> bool:
    return all(tag in capabilities or tag == DEFAULT_CAPABILITY for tag in tags)


def _fits(worker: Worker, demand: Demand, *, beside: Iterable[Demand]) -> bool:
    free = {**worker.resources, "slots": worker.slots}
    for other in beside:
        for name, amount in taken(other.resources, worker.resources):
            free[name] = free.get(name, 0) - amount
    asked = taken(demand.resources, worker.resources)
    return all(amount <= free.get(name, 0) for name, amount in asked if amount)
