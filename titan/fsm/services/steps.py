"""The next steps that bring a running service to its wanted replicas. Changes nothing.

The leader asks whether there are any, and `reconcile.py` computes them again and carries them out. They
follow from the state alone, so a new leader continues where the last one stopped.
"""

from __future__ import annotations

import enum
import math
from collections import Counter
from collections.abc import Callable, Iterator
from typing import NamedTuple

from titan import limits
from titan.api.states import JobState
from titan.fsm.budgets import debits
from titan.fsm.replicas.counts import (
    Replica,
    all_replicas,
    failed_replicas,
    is_running,
    live_replicas,
    wanted,
)
from titan.fsm.replicas.deployments import is_on_trial, key_of, removing
from titan.fsm.rules.retry_policy import decode_spec, service_policy_of
from titan.fsm.state.model import Job, Run, State
from titan.ids import AttemptId, JobId, WorkerId
from titan.spec.service import DEFAULT_HEALTH
from titan.spec.version_gates import Since
from titan.spec.volumes import persistent


class Action(enum.Enum):
    """What a step does to its job."""

    ADD = "start another replica of this declared job"
    ADMIT = "put it into rotation, and start it if it was held"
    REMOVE = "take it out of rotation"
    HOLD = "stop its attempt, and start no other until it is admitted"
    MOVE = "restart it on another worker"
    STAY = "stop waiting for its replacement on a less crowded worker"
    END = "end it"
    FAIL = "start rolling its run back"
    COMMIT = "make its run the current version"
    UNPARK = "let it start: the old versions have given way"
    CANCEL = "end this job of a failed deploy"
    SCALE = "set the numbers of replicas that its run's deploy states"
    UNSCALE = "set the numbers from before"
    CLOSE = "record that the rollback of its run is complete"


class Step(NamedTuple):
    """One change. `to` is for `END`."""

    action: Action
    run: Run
    job: JobId
    reason: str = ""
    to: JobState = JobState.COMPLETED


class Facts(NamedTuple):
    """What the steps depend on."""

    state: State
    now_ms: int
    is_idle: Callable[[AttemptId], bool]  # whether it has no open connections
    # Whether the processes of a job's last attempt, which was stopped, are gone.
    has_exited: Callable[[Job], bool] = lambda _job: True
    # When its worker last reported a live attempt; 0 without a recent report.
    heard_ms: Callable[[AttemptId], int] = lambda _attempt: 0


def step(
    action: Action, replica: Replica, reason: str = "", to: JobState = JobState.COMPLETED
) -> Step:
    """A step for a replica."""
    return Step(action, replica.run, replica.job.id, reason, to)


def is_drained(facts: Facts, replica: Replica) -> bool:
    """Whether a replica is out of rotation and may be stopped."""
    _, job, service = replica
    if not service.out_ms:
        return False
    if not job.live or not service.released:
        return True
    out_for_ms = facts.now_ms - service.out_ms
    if out_for_ms >= decode_spec(job).drain_ms:
        return True
    return out_for_ms >= limits.REPLICA_DRAIN_MS_MIN and facts.is_idle(job.live)


def is_proven(facts: Facts, replica: Replica) -> bool:
    """Whether it has been healthy for `min_healthy`. For a deploy, silence is no proof: the masters
    notice only later that a worker is cut off, and the replica may have exited meanwhile."""
    health = service_policy_of(replica.job).health or DEFAULT_HEALTH
    due_ms = replica.service.health_ms + health.min_healthy_ms
    if not replica.is_healthy or facts.now_ms < due_ms:
        return False
    is_judged = is_on_trial(facts.state, replica.run, replica.job.id)
    return not is_judged or is_heard(facts, replica, since_ms=due_ms)


def is_flapping(replica: Replica, *, now_ms: int) -> bool:
    """Whether it has exited, and has not been healthy for long since. Without a health check, a
    replica in a crash loop is healthy after each start."""
    service = replica.service
    return bool(service.quick_failures) and now_ms - service.health_ms < limits.SERVICE_STABLE_MS


def is_steady(replica: Replica, *, now_ms: int) -> bool:
    """Whether a replica that a deploy has not started sleeps, or serves with no sign of exiting again."""
    if replica.service.sleep:
        return True
    health = service_policy_of(replica.job).health or DEFAULT_HEALTH
    is_due = now_ms >= replica.service.health_ms + health.min_healthy_ms
    return replica.is_serving and is_due and not is_flapping(replica, now_ms=now_ms)


def is_heard(facts: Facts, replica: Replica, *, since_ms: int) -> bool:
    """Whether its worker has reported it as running at that time or later."""
    heard_ms = facts.heard_ms(replica.job.live)
    return heard_ms >= max(since_ms, 1) and not why_unheard(facts.state, replica)


def why_unheard(state: State, replica: Replica) -> str:
    """Why no report of it can come, or ""."""
    worker = state.workers[replica.job.worker] if replica.job.live else None
    if worker is None or worker.online:
        return ""
    return f"its health is unknown: worker {worker.name or worker.id} is offline"


def stops_first(replica: Replica) -> bool:
    """Whether it must never run beside another version."""
    return service_policy_of(replica.job).update == "stop_first"


def are_gone(facts: Facts, replicas: list[Replica]) -> bool:
    """Whether none of them has a process any more."""
    stopped = (
        one.job for one in replicas if one.job.history and one.job.history[-1].exit_code == -1
    )
    return not any(one.job.live for one in replicas) and all(map(facts.has_exited, stopped))


def in_removal_order(replicas: list[Replica]) -> list[Replica]:
    """Unhealthy ones first, then the newest. The declared job is the oldest."""
    return sorted(replicas, key=lambda one: (one.is_healthy, -one.job.seq))


def surplus_of(state: State, replicas: list[Replica], *, count: int) -> list[Replica]:
    """So many to remove: unhealthy ones, then the newest of the most crowded worker. Never the declared
    job, which shares any crowded worker with one that can go."""
    left = in_removal_order([one for one in replicas if not one.is_declared])
    if state.version < Since.SERVICE_CAPACITY:
        return left[:count]
    crowds = Counter(one.job.worker for one in replicas if one.job.live)
    found: list[Replica] = []
    while left and len(found) < count:
        at = min(range(len(left)), key=lambda n: (left[n].is_healthy, -_crowd(crowds, left[n])))
        found.append(left.pop(at))
        crowds[found[-1].job.worker] -= bool(found[-1].job.live)
    return found


def _crowd(crowds: Counter[WorkerId], replica: Replica) -> float:
    return crowds[replica.job.worker] if replica.job.live else math.inf


def _only_spreads(state: State, replica: Replica) -> bool:
    """Whether a leaving replica could as well stay: its worker is not draining."""
    worker = state.workers.get(replica.job.worker)
    is_new = state.version >= Since.SERVICE_CAPACITY
    return is_new and worker is not None and worker.mode != "draining"


def can_add(state: State, run: Run) -> bool:
    """Whether the run may have another job."""
    has_room = len(run.jobs) < limits.JOBS_PER_RUN_MAX
    return has_room and debits.why_not_more(state, run, jobs=1) is None


def steady_steps(facts: Facts, run: Run) -> Iterator[Step]:
    """The steps for the run's services that no rollout controls."""
    names: dict[JobId, None] = {}
    for job, service in run.services.items():
        is_plain = not (service.of or service.scale or service.out_ms or service.ends_with_run)
        if not is_plain and not run.jobs[job].state.is_over:
            names[service.of or job] = None
    for name in names:
        if not is_running(run, name):
            yield from _end_orphans(facts, run, name)
        elif run.services[name].ends_with_run and _only_services_live(run):
            for replica in reversed(live_replicas(run, name)):
                yield step(Action.END, replica, "the jobs of its run have ended")
        elif not (run.services[name].sleep or is_in_rollout(facts.state, run, name)):
            yield from _keep(facts, run, name)


def _only_services_live(run: Run) -> bool:
    live = sum(count for state, count in run.counts.items() if not state.is_over)
    services = sum(not run.jobs[name].state.is_over for name in run.services)
    return live == services and not run.open_until_ms  # an open run may get more jobs


def is_in_rollout(state: State, run: Run, name: JobId) -> bool:
    """Whether a deploy decides about the replicas of this version."""
    known = state.services.get(key_of(run, name))
    rollout = state.runs[known.candidate].rollout if known and known.candidate else None
    if known is None or rollout is None:
        return removing(state, run, name) is not None
    return run.id == known.candidate or (run.id == known.current and not rollout.failure)


def is_vacant(facts: Facts, run: Run, name: JobId) -> bool:
    """Whether failed deploys have left nothing that the run's service must not run beside: a process of
    a stop-first version, or a job on its volume."""
    state = facts.state
    for other in [state.runs[one] for one in sorted(state.deploys)]:
        rollout = other.rollout
        if rollout is None or not rollout.failure or other.namespace != run.namespace:
            continue
        replicas = all_replicas(other, name) if name in rollout.revisions else []
        if replicas and stops_first(replicas[0]) and not are_gone(facts, replicas):
            return False
        own = set(persistent(decode_spec(run.jobs[name])))
        live = (
            job
            for job in other.jobs.values()
            if job.id not in other.services and not job.state.is_over
        )
        if own and any(own.intersection(persistent(decode_spec(job))) for job in live):
            return False
    return True


def may_return(facts: Facts, declared: Replica) -> bool:
    """Whether a declared job that is out of rotation, and may be held, can be admitted again."""
    run, job, service = declared
    if service.sleep:
        return False
    if job.live:
        return True
    return is_vacant(facts, run, job.id) and (
        not stops_first(declared) or are_gone(facts, [declared])
    )


def _end_orphans(facts: Facts, run: Run, name: JobId) -> Iterator[Step]:
    """The declared job has ended, and with it the version."""
    declared = run.jobs.get(name)
    is_clean = declared is not None and declared.state is JobState.COMPLETED
    to = JobState.COMPLETED if is_clean else JobState.CANCELLED
    for replica in live_replicas(run, name):
        if not replica.service.out_ms:
            yield step(Action.REMOVE, replica)
        elif is_drained(facts, replica):
            yield step(Action.END, replica, f"service '{name}' has ended", to)


def _keep(facts: Facts, run: Run, name: JobId) -> Iterator[Step]:
    """Scale, and replace the replicas on draining workers."""
    declared = Replica(run, run.jobs[name], run.services[name])
    live, count = live_replicas(run, name), wanted(declared.service)
    if declared.service.out_ms and not declared.service.leaving_ms:
        if may_return(facts, declared):
            yield step(Action.ADMIT, declared)  # it was held for a rollout, or to move
        return
    for replica in live:
        if is_drained(facts, replica) and replica.is_declared:
            yield step(Action.MOVE, replica)
        elif is_drained(facts, replica):
            why = "its worker was drained" if replica.service.leaving_ms else "scaled down"
            if replica.service.leaving_ms and _only_spreads(facts.state, replica):
                why = "moved to a worker with fewer replicas"
            yield step(Action.END, replica, why)
    active = [one for one in live if not one.service.out_ms]
    leaving = [one for one in active if one.service.leaving_ms]
    staying = [one for one in active if not one.service.leaving_ms]
    failed = failed_replicas(run, name)
    if can_add(facts.state, run):
        yield from [step(Action.ADD, declared)] * (count - len(staying) - failed)
    spare = sum(one.is_healthy for one in active) - count
    surplus = surplus_of(facts.state, staying, count=max(0, len(staying) - count))
    for replica in (*leaving, *surplus):
        since_ms = replica.service.leaving_ms
        is_late = since_ms and facts.now_ms - since_ms >= limits.REPLICA_MOVE_MS_MAX
        if is_late and spare <= 0 and _only_spreads(facts.state, replica):
            yield step(Action.STAY, replica)
        elif spare > 0 or not replica.is_healthy or is_late:
            spare -= replica.is_healthy
            yield step(Action.REMOVE, replica)
