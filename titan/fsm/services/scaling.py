"""The last step of a deploy: changing the number of replicas of services that it leaves running. Changes
nothing; `rolling.py` puts these steps in order with the others.

Each such service has a job `NAME.scale` in the deploy's run. It is held and never runs: it ends with the
verdict, so that a deploy that only scales has a run to wait for, to cancel and to read the failure from.
"""

from __future__ import annotations

from titan.api.services import DeployServices
from titan.api.states import JobState
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.replicas.counts import Replica, all_replicas, live_replicas, wanted
from titan.fsm.replicas.deployments import current_run, is_held
from titan.fsm.services.steps import Action, Facts, Step, is_heard, is_proven, why_unheard
from titan.fsm.state.model import Run, State, is_ready
from titan.fsm.state.records import Rollout, Scaling
from titan.ids import JobId
from titan.limits import DEPLOY_ROOM_WAIT_MS
from titan.spec.model import JobSpec


def planned(cmd: DeployServices) -> dict[JobId, Scaling]:
    """For `Rollout.scalings`. Clients of 0.3.0 wait for the replicas themselves, and get none."""
    taken, found = {spec.id for spec in cmd.jobs}, {}
    for name in cmd.scales if cmd.awaits_scales else ():
        job, number = JobId(f"{name[:110]}.scale"), 1
        while job in taken:
            number += 1
            job = JobId(f"{name[:110]}.scale-{number}")
        taken.add(job)
        found[name] = Scaling(job=job)
    return found


def job_of(scaling: Scaling) -> JobSpec:
    """A retry after the verdict would scale nothing, so its command fails."""
    return JobSpec(id=scaling.job, argv=(b"false",), retries=0, resources={"slots": 0})


def _replicas(state: State, run: Run, name: JobId) -> list[Replica]:
    deployed = current_run(state, run.namespace, name)
    return [] if deployed is None else live_replicas(deployed, name)


def is_scaled(facts: Facts, run: Run, rollout: Rollout) -> bool:
    """Whether every service has enough ready replicas, and the added ones have stayed healthy."""
    for name, scaling in rollout.scalings.items():
        ready = [
            one
            for one in _replicas(facts.state, run, name)
            if one.is_serving
            and is_heard(facts, one, since_ms=scaling.since_ms)
            and (one.job.id in scaling.replicas or is_proven(facts, one))
        ]
        if not scaling.since_ms or len(ready) < rollout.scales[name].min:
            return False
    return True


def next_steps(facts: Facts, run: Run, rollout: Rollout) -> list[Step]:
    """Set the new numbers, or fail. `steady_steps` adds the replicas."""
    if not all(one.since_ms for one in rollout.scalings.values()):
        return [Step(Action.SCALE, run, next(iter(run.jobs)))]
    for name, scaling in rollout.scalings.items():
        if why := _why_failed(facts, run, rollout, name):
            return [Step(Action.FAIL, run, scaling.job, why)]
    return []


def _why_failed(facts: Facts, run: Run, rollout: Rollout, name: JobId) -> str:
    """Each further replica has the time for one step."""
    scaling, count = rollout.scalings[name], rollout.scales[name].min
    deployed = current_run(facts.state, run.namespace, name)
    if deployed is None:
        return f"service '{name}' has ended"
    replicas = all_replicas(deployed, name)
    ready = [
        one
        for one in replicas
        if one.is_serving and not one.job.state.is_over and not why_unheard(facts.state, one)
    ]
    added = sum(one.job.id not in scaling.replicas for one in ready)
    if len(ready) >= count or facts.now_ms < scaling.since_ms + rollout.wait_ms * (added + 1):
        return ""
    why, reasons = f"{len(ready)} of {count} replicas were ready in time", Reasons(facts.state)
    for replica in replicas:
        _, job, service = replica
        is_late = not job.state.is_over or job.state is JobState.FAILED
        if is_late and not any(one.job is job for one in ready):
            detail = why_unheard(facts.state, replica) or service.detail
            detail = detail or reasons.of(deployed, job) or service.health
            return f"{why}; '{job.id}' of run {deployed.id}: {detail}"
    return why


def lacks_room(facts: Facts, run: Run, rollout: Rollout) -> bool:
    """Whether an added replica has waited for a worker for a while."""
    wait_ms = min(DEPLOY_ROOM_WAIT_MS, rollout.wait_ms // 2)
    return any(
        is_ready(one.job) and not is_held(facts.state, one.job)
        for name, scaling in rollout.scalings.items()
        if scaling.since_ms and facts.now_ms >= scaling.since_ms + wait_ms
        for one in _replicas(facts.state, run, name)
    )


def back_steps(run: Run, rollout: Rollout) -> list[Step]:
    """After a failure, return to the numbers from before."""
    is_set = any(one.since_ms for one in rollout.scalings.values())
    return [Step(Action.UNSCALE, run, next(iter(run.jobs)))] if is_set else []


def has_surplus(state: State, run: Run, rollout: Rollout) -> bool:
    """Whether replicas that a failed deploy has added are still there."""
    found = (_replicas(state, run, name) for name in rollout.scalings)
    return any(len(live) > max(1, wanted(live[0].service)) for live in found if live)
