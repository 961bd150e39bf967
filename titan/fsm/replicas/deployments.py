"""Deployments of services: which version counts when one of the two ends. Changes no job but by timers, so
that the life of jobs can call it. Beginning and finishing a replacement: `services/handlers.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from titan.api.states import JobState
from titan.fsm.kernel import timers
from titan.fsm.kernel.handlers import Turn
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.replicas.counts import name_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.records import OPEN, Deployment, Rollout
from titan.ids import JobId, RunId
from titan.limits import DURATION_MS_MAX
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since


def key_of(run: Run, name: JobId) -> str:
    """Return the service's key in `State.services`."""
    return qualified(run.namespace, name)


def is_candidate(state: State, run: Run, job: Job) -> bool:
    """Return whether the service is to become the deployed version, first or not, once it is healthy."""
    known = state.services.get(key_of(run, name_of(run, job.id)))
    return known is not None and known.candidate == run.id


def current_run(state: State, namespace: str, name: JobId) -> Run | None:
    """Return the deployed version of a service."""
    known = state.services.get(qualified(namespace, name))
    return state.runs[known.current] if known is not None and known.current else None


def is_held(state: State, job: Job) -> bool:
    """Return whether a rollout has stopped the replica until further notice."""
    return job.not_before_ms > state.now_ms + DURATION_MS_MAX // 2


def is_open(run: Run) -> bool:
    """Return whether the run is a deploy that has no verdict yet."""
    return run.rollout is not None and run.rollout.phase == OPEN


def why_final(state: State, run: Run) -> Rejected | None:
    """Return why nothing may start again in the run of a failed or replaced deploy: it would run outside
    any rollout, beside the deployed version."""
    rollout = run.rollout
    if state.version < Since.FINAL_DEPLOYS:
        return None
    if rollout is not None and (rollout.failure or failed_job(state, run)):
        what = "that has failed"
    elif name := next((one for one in run.services if _is_superseded(state, run, one)), None):
        what = f"whose service '{name}' has been replaced"
    else:
        return None
    why = f"run {run.id} is a deploy {what}, so it cannot be changed or run again"
    return Rejected("deploy_over", f"{why}; deploy again with `titan services deploy FILE`")


def _is_superseded(state: State, run: Run, name: JobId) -> bool:
    if run.rollout is not None and name in run.rollout.revisions:
        known = state.services.get(key_of(run, name))
        if known is not None and run.id not in (known.current, known.candidate):
            return True
    return run.services[name].is_replaced and not run.services[name].of


def removing(state: State, run: Run, name: JobId) -> Run | None:
    """Return the deploy that ends this service when it succeeds."""
    for one in state.deploys:
        rollout = state.runs[one].rollout
        if rollout is not None and not rollout.failure and rollout.removed.get(name) == run.id:
            return state.runs[one]
    return None


def scale_jobs(run: Run) -> list[JobId]:
    """Return the jobs that stand for a deploy's changes of the number of replicas."""
    return [] if run.rollout is None else [one.job for one in run.rollout.scalings.values()]


def scaling_deploy(state: State, namespace: str, name: JobId) -> Run | None:
    """Return the deploy without a verdict that changes the number of the service's replicas."""
    for run in (state.runs[one] for one in state.deploys):
        if run.namespace == namespace and run.rollout is not None and name in run.rollout.scalings:
            return run
    return None


def is_on_trial(state: State, run: Run, job: JobId) -> bool:
    """Return whether the verdict of a deploy depends on this replica."""
    return is_open(run) or scaling_deploy(state, run.namespace, name_of(run, job)) is not None


def is_own_job(run: Run, job: JobId) -> bool:
    """Return whether the job, such as a migration, is from a file whose deploy has no verdict yet."""
    if run.rollout is None or not is_open(run):
        return False
    return job not in run.services and job not in run.rollout.prepares


def replica_exited(turn: Turn, run: Run, job: Job, *, reason: str, was_healthy: bool) -> None:
    """Fail the deploy that has started the replica, if it has no verdict yet. In edition 1, a replica
    that has not served may start again, as one does that exits until its database is up."""
    has_served = run.services[job.id].released
    is_fatal = has_served or (run.rollout is not None and run.rollout.is_strict)
    if is_fatal and is_open(run) and is_candidate(turn.state, run, job):
        fail_rollout(turn, run, job.id, reason=reason)
    name = name_of(run, job.id)
    deploy = scaling_deploy(turn.state, run.namespace, name)
    if deploy is None or deploy.rollout is None or deploy.rollout.failure:
        return
    scaling = deploy.rollout.scalings[name]
    is_added = scaling.since_ms and job.id not in scaling.replicas
    is_fatal = deploy.rollout.is_strict or was_healthy
    if is_added and is_fatal and current_run(turn.state, run.namespace, name) is run:
        why = f"'{job.id}' of run {run.id}: {reason}"
        fail_rollout(turn, deploy, scaling.job, reason=why)


def reached(
    run: Run, first: Iterable[JobId], edges: Callable[[Job], Iterable[JobId]]
) -> dict[JobId, None]:
    """Return the given jobs and all that the edges lead to."""
    found = dict.fromkeys(name for name in first if name in run.jobs)
    queue = list(found)
    for name in queue:
        new = [one for one in edges(run.jobs[name]) if one not in found]
        found.update(dict.fromkeys(new))
        queue += new
    return found


def before_services(run: Run, rollout: Rollout) -> dict[JobId, None]:
    """Return the new services and the jobs that any service of the file waits for."""
    return reached(run, (*rollout.revisions, *rollout.awaited), lambda job: job.parents)


def after_services(run: Run, rollout: Rollout) -> dict[JobId, None]:
    """Return the run's services and the jobs that need a service, directly or through other jobs."""
    # An edge to an unchanged service becomes `uses`. A gate or a sub-run keeps no trace of it.
    users = (
        job.id
        for job in run.jobs.values()
        if job.features & Feature.USES or (rollout.kept and decode_spec(job).type != "run")
    )
    return reached(run, (*run.services, *users), lambda job: job.children)


def declared_job(run: Run, job: Job) -> JobId:
    """Return the job of the file that an instance or an added job belongs to."""

    def makers(made: Job) -> list[JobId]:
        maker = JobId(decode_spec(made).instance_of or (made.added.by if made.added else ""))
        return [maker] if maker in run.jobs else []

    return next(reversed(reached(run, [job.id], makers)))


def failed_job(state: State, run: Run) -> Job | None:
    """Return an open deploy's first failed or cancelled job. A test database counts as a job.

    In edition 1, a failure counts only if the job needs a service or a service needs it.
    """
    if run.rollout is None or not is_open(run):
        return None
    failed = [
        job
        for name, job in run.jobs.items()
        if job.state in (JobState.FAILED, JobState.DEAD, JobState.CANCELLED)
        and (name not in run.services or run.services[name].ends_with_run)
        and name not in run.rollout.prepares
        and name not in run.tolerated
    ]
    if failed and not run.rollout.is_strict and state.version >= Since.UNRELATED_JOBS:
        related = {
            *before_services(run, run.rollout),
            *after_services(run, run.rollout),
            *scale_jobs(run),
            *(job.id for job in failed if _is_cancelled_by_user(run, job)),
        }
        failed = [job for job in failed if job.id in related or declared_job(run, job) in related]
    return min(failed, key=lambda job: job.ended_ms, default=None)


def _is_cancelled_by_user(run: Run, job: Job) -> bool:
    """Exclude instances and calls, which `fail_fast` and the failure of their caller also cancel."""
    return job.state is JobState.CANCELLED and declared_job(run, job) == job.id


def fail_rollout(turn: Turn, run: Run, job: JobId, *, reason: str) -> None:
    """Record the first failure. The leader then rolls all services of the run back."""
    if run.rollout is not None and not run.rollout.failure:
        run.rollout.failure, run.rollout.failed_job = reason, job
        run.rollout.progress_ms = turn.at.now_ms


def who_stays(state: State, run: Run, job: Job) -> str:
    """Return the suffix for a failed candidate's reason that names the version that stays, if any."""
    known = state.services.get(key_of(run, job.id))
    if known is None or known.candidate != run.id or not known.current:
        return ""
    return f"; the version of run {known.current} stays"


def not_proven(turn: Turn, run: Run, job: Job) -> None:
    """Make a candidate that is no longer healthy prove itself again, if there is time."""
    known = turn.state.services.get(key_of(run, job.id))
    if known is not None and known.candidate == run.id and known.proven_ms:
        known.proven_ms = 0
        timers.set_timer(turn.state, timers.ROLLOUT, key_of(run, job.id), due_ms=known.deadline_ms)


def follow_ends(turn: Turn, run: Run) -> None:
    """Remove the run's ended services from their deployments, and bring back any version that made room for
    a failed candidate."""
    if not turn.state.services:
        return
    for name in run.services:
        known = turn.state.services.get(key_of(run, name))
        if known is None or not run.jobs[name].state.is_over:
            continue
        if known.candidate == run.id:
            job = run.jobs[name]
            if job.state is JobState.SKIPPED:
                job = failed_job(turn.state, run) or job
            fail_rollout(turn, run, job.id, reason=job.reason or job.state.value)
            _bring_back(turn, known)
            known.candidate, known.deadline_ms, known.proven_ms = RunId(""), 0, 0
        if known.current == run.id:
            known.current = RunId("")
        if not known.current and not known.candidate:
            del turn.state.services[key_of(run, name)]


def held_until_ms(known: Deployment) -> int:
    """Return when a version that made room stops waiting: just after the candidate's deadline."""
    return known.deadline_ms + 1


def _bring_back(turn: Turn, known: Deployment) -> None:
    state = turn.state
    job = state.job(known.current, JobId(known.name)) if known.current else None
    if job is None or job.state is not JobState.PENDING:
        return
    if job.not_before_ms == held_until_ms(known):
        job.not_before_ms = turn.at.now_ms + 1
        timers.set_timer(state, timers.JOB, known.current, job.id, due_ms=job.not_before_ms)
