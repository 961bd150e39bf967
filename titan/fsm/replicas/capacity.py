"""The capacity that services keep while no attempt of theirs uses it. Changes nothing.

It follows from the jobs' histories, so it needs no table and survives an election. The planner enforces it
(`titan/sched/placing/kept.py`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final, NamedTuple

from titan.api.states import JobState
from titan.fsm.replicas.counts import Replica, all_replicas, name_of, wanted
from titan.fsm.replicas.deployments import current_run, key_of, scale_jobs
from titan.fsm.rules.job_kinds import asks_for_worker
from titan.fsm.state.model import Demand, Job, Run, State, is_ready
from titan.ids import JobId, RunId, WorkerId
from titan.limits import SERVICE_RUN_JOBS_MAX

JobKey = tuple[RunId, JobId]
_END, _BEGIN, _INSTANT_END = range(3)  # the order of what happens in the same millisecond
_NOW: Final = 1 << 62  # when a proposed attempt begins


class Kept(NamedTuple):
    """Describes the worker capacity and team quota that a replica has vacated."""

    owner: JobKey
    worker: WorkerId
    demand: Demand
    heirs: tuple[JobKey, ...]  # the jobs that may use it, in order


class _Vacancy(NamedTuple):
    since_ms: int
    worker: WorkerId
    run: Run
    job: Job


def kept_by(state: State, run: Run, *, proposed: Mapping[JobKey, WorkerId]) -> Iterator[Kept]:
    """Yield the capacity that the run's services keep. In a rollout, the old run covers both versions."""
    for name in {name_of(run, job): None for job in run.services}:
        versions = versions_of(state, run, name)
        if versions is None:
            for _, job, service in all_replicas(run, name):
                key = run.id, job.id
                if is_between_attempts(job) and not service.sleep and key not in proposed:
                    yield Kept(key, job.worker, job.demand, (key,))
        elif versions[0] is run:
            yield from _in_rollout(state, *versions, name=name, proposed=proposed)


def versions_of(state: State, run: Run, name: JobId) -> tuple[Run, Run] | None:
    """Return the old and the new run of a service being replaced or restored, if `run` is one of them."""
    known = state.services.get(key_of(run, name))
    if known is None or not known.current:
        return None
    # A deploy also stays open while it removes the service, and until the old version is back.
    rivals = (
        one
        for one in state.deploys
        if one != known.current and state.runs[one].namespace == run.namespace
        if (rollout := state.runs[one].rollout) is not None
        if name in rollout.removed or (rollout.failure and name in rollout.revisions)
    )
    new = known.candidate or min(rivals, default=None)
    if new is None or run.id not in (known.current, new):
        return None
    return state.runs[known.current], state.runs[new]


def is_between_attempts(job: Job) -> bool:
    """Return whether the job has run, and will again without being reopened or waiting for a parent."""
    return job.state is JobState.PENDING and bool(job.started_ms) and not job.waiting_for


def ends_with_run(run: Run, job: JobId) -> bool:
    """Return whether the job is a replica of a service with `lifetime: run`."""
    service = run.services.get(name_of(run, job))
    return service is not None and service.ends_with_run


def _in_rollout(
    state: State, old: Run, new: Run, *, name: JobId, proposed: Mapping[JobKey, WorkerId]
) -> Iterator[Kept]:
    """Yield vacated capacity, which both versions share while a replica or a job has yet to start."""
    is_back = new.rollout is not None and bool(new.rollout.failure)
    staying, leaving = (old, new) if is_back else (new, old)
    replicas = [*all_replicas(staying, name), *all_replicas(leaving, name)]
    unplaced = [one for one in replicas if not one.job.live and _key(one) not in proposed]
    placed = sum(one.run is staying for one in replicas) - sum(
        one.run is staying for one in unplaced
    )
    missing = max(0, wanted(staying.services[name]) - placed) if name in staying.services else 0
    ready = [_key(one) for one in unplaced if is_ready(one.job)]
    # A migration may use it meanwhile. Another service would not give it back.
    others = [
        job
        for job in islice(new.jobs.values(), SERVICE_RUN_JOBS_MAX)
        if name_of(new, job.id) != name and not (missing and job.id in new.services)
        if job.id not in scale_jobs(new)
    ]
    waiting = [
        (new.id, job.id)
        for job in others
        if job.state is JobState.PENDING and not job.waiting_for and asks_for_worker(job)
    ]
    restarting = sum(
        one.run is leaving and is_between_attempts(one.job) and not one.service.out_ms
        for one in unplaced
    )
    waiting += [] if is_back else _added_by_scaling(state, new)
    heirs = tuple(key for key in (*ready, *waiting) if key not in proposed)
    vacancies = _vacancies(replicas, since_ms=new.created_ms, proposed=proposed)
    borrowers = [
        (_NOW, proposed[new.id, job.id], job.demand)
        if (new.id, job.id) in proposed
        else (state.attempts[job.live].assigned_ms, job.worker, job.demand)
        for job in others
        if job.live or (new.id, job.id) in proposed
    ]
    is_removed = name not in staying.services  # all of it may be needed for a rollback
    for one in vacancies[::-1][: None if is_removed else missing + restarting + len(waiting)]:
        left = dict(one.job.demand.resources)
        for borrower in [b for b in borrowers if b[1] == one.worker and b[0] >= one.since_ms]:
            if any(left.values()):
                borrowers.remove(borrower)
                left = {what: max(0, n - borrower[2].of(what)) for what, n in left.items()}
        demand = Demand(one.job.demand.requirement, tuple(left.items()))
        yield Kept((one.run.id, one.job.id), one.worker, demand, heirs)


def _added_by_scaling(state: State, deploy: Run) -> list[JobKey]:
    """Return the replicas of unchanged services that wait for room because the deploy has scaled them."""
    scalings = {} if deploy.rollout is None else deploy.rollout.scalings
    return [
        _key(one)
        for name, scaling in scalings.items()
        if scaling.since_ms and (run := current_run(state, deploy.namespace, name)) is not None
        for one in all_replicas(run, name)
        if is_ready(one.job)
    ]


def _vacancies(
    replicas: list[Replica], *, since_ms: int, proposed: Mapping[JobKey, WorkerId]
) -> list[_Vacancy]:
    """Return the places that attempts have left and no later one has taken, oldest first."""
    events: list[tuple[int, int, WorkerId, Replica]] = []
    for one in replicas:
        job = one.job
        for record in job.history:
            if record.assigned_ms >= since_ms:
                events.append((record.assigned_ms, _BEGIN, record.worker, one))
            is_last = record is job.history[-1] and is_between_attempts(job)
            if record.ended_ms >= since_ms or is_last:
                order = _END if record.ended_ms > record.assigned_ms else _INSTANT_END
                events.append((record.ended_ms, order, record.worker, one))
        if job.live and job.started_ms >= since_ms:
            events.append((job.started_ms, _INSTANT_END + 1, job.worker, one))
        elif not job.live and _key(one) in proposed:
            events.append((_NOW, _BEGIN, proposed[_key(one)], one))
    found: list[_Vacancy] = []
    for at_ms, order, worker, one in sorted(events, key=lambda event: event[:2]):
        if order in (_END, _INSTANT_END):
            found.append(_Vacancy(at_ms, worker, one.run, one.job))
        elif found:
            del found[next((n for n, left in enumerate(found) if left.worker == worker), 0)]
    return found


def _key(replica: Replica) -> JobKey:
    return replica.run.id, replica.job.id
