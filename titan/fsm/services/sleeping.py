"""Scaling a deployed service to zero, and waking it. `titan/master/duties/sleep.py` decides when.

A connection can arrive at any moment, so a service falls asleep in two steps. First its routes are
withdrawn, which makes new connections wait at the proxies. Its replicas stop only when every proxy has
followed that and has no client. A client that came in between wakes it without a restart.
"""

from __future__ import annotations

from titan.api.services import SleepService, WakeService
from titan.api.states import JobState
from titan.fsm.graph import propagation
from titan.fsm.jobs import lifecycle
from titan.fsm.kernel.events import JobChanged
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome
from titan.fsm.replicas import deployments
from titan.fsm.replicas.counts import Replica, live_replicas, may_sleep
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.services.reconcile import admit
from titan.fsm.services.steps import Facts, is_in_rollout, may_return, stops_first
from titan.fsm.services.stopping import end_service, hold
from titan.fsm.state.model import State
from titan.spec.replicas import is_exclusive


def can_sleep(state: State, declared: Replica) -> bool:
    """Return whether the current version may scale to zero, and no deploy is changing it."""
    run, job, service = declared
    return (
        may_sleep(service)
        and service.released
        and not state.services[deployments.key_of(run, job.id)].candidate
        and deployments.removing(state, run, job.id) is None
        and deployments.scaling_deploy(state, run.namespace, job.id) is None
    )


def can_wake(state: State, declared: Replica) -> bool:
    """During a rollout, the old version wakes only while the new one neither serves nor excludes it."""
    run, job, _ = declared
    if job.live or not is_in_rollout(state, run, job.id):
        return True
    candidate = state.services[deployments.key_of(run, job.id)].candidate
    new = live_replicas(state.runs[candidate], job.id) if candidate else []
    return all(one.service.out_ms for one in new) and not any(
        one.service.port or stops_first(one) or is_exclusive(decode_spec(one.job))
        for one in (declared, *new)
    )


def _current(state: State, cmd: SleepService | WakeService) -> Replica | None:
    run = state.runs.get(cmd.run)
    if run is None or propagation.why_not_now(state, run) is not None:
        return None
    known = state.services.get(deployments.key_of(run, cmd.job))
    if known is None or known.current != run.id:
        return None
    return Replica(run, run.jobs[cmd.job], run.services[cmd.job])


@handles(SleepService)
def sleep_service(state: State, cmd: SleepService, at: Stamp) -> Outcome:
    """A confirmation of an earlier sleep has no effect, because the service has had routes since."""
    declared = _current(state, cmd)
    if declared is None or declared.service.sleep != cmd.confirmed:
        return Applied()
    if not can_sleep(state, declared):
        return Applied()
    (run, job, service), turn = declared, Turn(state, at)
    turn.events.append(JobChanged(run.id, job.id, job.state))
    if not cmd.confirmed:
        service.sleep = at.index
        return turn.done()
    service.count = 0
    hold(turn, run, job, reason="sleeping until a connection arrives", cause="stopped")
    for one in live_replicas(run, job.id):
        if not (one.is_declared or one.job.state.is_over):
            end_service(turn, run, one.job, to=JobState.COMPLETED, reason="scaled down")
    lifecycle.refresh_run(turn, run)
    return turn.done()


@handles(WakeService)
def wake_service(state: State, cmd: WakeService, at: Stamp) -> Outcome:
    """If the replica must wait for its last process to exit, `steady_steps` starts it."""
    declared = _current(state, cmd)
    if declared is None or not declared.service.sleep or not can_wake(state, declared):
        return Applied()
    (run, job, service), turn = declared, Turn(state, at)
    service.sleep = 0
    turn.events.append(JobChanged(run.id, job.id, job.state))
    if deployments.is_held(state, job):
        service.down_ms = service.health_ms = at.now_ms  # its sleep was no outage
        job.reason = "waiting for its previous process to exit"
        if may_return(Facts(state, at.now_ms, lambda _: False, lambda _: False), declared):
            admit(turn, run, job)
        lifecycle.refresh_run(turn, run)
    return turn.done()
