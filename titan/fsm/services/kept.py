"""The unchanged services of a deployed file share its verdict. Changes nothing; see `rolling.py`.

They belong to other runs, and count by name: a restart or a snapshot meanwhile only delays the verdict.
"""

from __future__ import annotations

from titan.fsm.jobs.reasons import Reasons
from titan.fsm.replicas.counts import Replica, live_replicas
from titan.fsm.replicas.deployments import key_of
from titan.fsm.services import deploy_jobs
from titan.fsm.services.steps import Action, Facts, Step, is_steady, why_unheard
from titan.fsm.state.model import Run, State
from titan.fsm.state.records import Rollout
from titan.ids import JobId


def _replicas(state: State, run: Run, name: JobId) -> list[Replica]:
    known = state.services.get(key_of(run, name))
    versions = () if known is None else filter(None, (known.current, known.candidate))
    return [one for version in versions for one in live_replicas(state.runs[version], name)]


def ended(state: State, run: Run, rollout: Rollout) -> Step | None:
    """Fail if one was stopped, or has failed for good."""
    for name in rollout.kept:
        if name not in rollout.scalings and not _replicas(state, run, name):
            return Step(Action.FAIL, run, name, "it was stopped or has ended during the deploy")
    return None


def awaited(facts: Facts, run: Run, rollout: Rollout) -> list[Step] | None:
    """None if all are up. Otherwise the deploy waits, and fails after the time for one step."""
    state, due_ms = facts.state, deploy_jobs.progress_ms(run, rollout) + rollout.wait_ms
    found: list[Step] | None = None
    for name in rollout.kept:
        replicas = _replicas(state, run, name)
        up = [one for one in replicas if one.is_serving and not why_unheard(state, one)]
        if not replicas or any(is_steady(one, now_ms=facts.now_ms) for one in up):
            continue
        if facts.now_ms >= due_ms and not any(one.service.health_ms < due_ms for one in up):
            first = replicas[0]
            detail = Reasons(state).of(first.run, first.job) if not up else "it keeps exiting"
            why = why_unheard(state, first) or f"it is not healthy: {detail}"
            return [Step(Action.FAIL, run, name, why)]
        found = []
    return found
