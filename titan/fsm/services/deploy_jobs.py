"""The jobs of a deploy, such as migrations and smoke tests: when they may start, when they fail it, and
what becomes of them then. Changes nothing; `rolling.py` puts their steps in order with the replicas'.
"""

from __future__ import annotations

from collections.abc import Iterator

from titan.api.states import JobState
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.replicas import unconfirmed
from titan.fsm.replicas.deployments import (
    before_services,
    current_run,
    is_held,
    reached,
    scale_jobs,
)
from titan.fsm.rules import ranks
from titan.fsm.rules.retry_policy import decode_spec, policy_of, service_policy_of
from titan.fsm.services.steps import Action, Facts, Step
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State, Worker
from titan.fsm.state.records import Rollout
from titan.ids import JobId
from titan.spec.durations import in_words
from titan.spec.model import DEFAULT_TIMEOUT_MS


def jobs_of(run: Run) -> list[Job]:
    """The jobs of the file that are no services."""
    rollout = run.rollout
    added = () if rollout is None else (*rollout.prepares, *scale_jobs(run))
    return [job for name, job in run.jobs.items() if name not in run.services and name not in added]


def live_jobs(run: Run) -> list[Job]:
    """Those that have not ended."""
    return [job for job in jobs_of(run) if not job.state.is_over]


def current_jobs(run: Run) -> tuple[JobId, ...]:
    """Those whose turn has come."""
    return tuple(job.id for job in live_jobs(run) if not job.waiting_for)


def to_park(state: State, run: Run, replaced: list[JobId]) -> dict[JobId, tuple[JobId, ...]]:
    """For `Rollout.parked`. A job must not reach old replicas, or a smoke test would pass for the wrong
    version. The exception is a job that the new version itself waits for."""
    found: dict[JobId, tuple[JobId, ...]] = {
        name: (name,)
        for name in replaced
        if service_policy_of(run.jobs[name]).update == "stop_first"
    }
    for job in jobs_of(run) if replaced else ():
        called = _called(state, run, job)
        for name in [one for one in replaced if one in called]:
            before = reached(run, [name], lambda one: (*one.parents, *found.get(one.id, ())))
            if job.id not in before:
                found[job.id] = (*found.get(job.id, ()), name)
    return found


def _called(state: State, run: Run, job: Job) -> set[JobId]:
    """The services that the job's requests can reach, also through others that the deploy keeps."""
    found: set[JobId] = set()
    queue = [(run, job)]
    for home, caller in queue:
        uses = decode_spec(caller).uses if caller.features & Feature.USES else ()
        for name in (*(one for one in caller.parents if one in home.services), *map(JobId, uses)):
            owner = run if name in run.services else current_run(state, run.namespace, name)
            if name not in found and owner is not None:
                found.add(name)
                queue.append((owner, owner.jobs[name]))
    return found


def ended_ms(run: Run) -> int:
    """When the last job ended."""
    return max((job.ended_ms for job in jobs_of(run)), default=0)


def progress_ms(run: Run, rollout: Rollout) -> int:
    """When the last step was made, or the last job ended."""
    return max(rollout.progress_ms, ended_ms(run))


def awaited_jobs(facts: Facts, run: Run, rollout: Rollout) -> list[Job]:
    """The live jobs that delay the verdict. In edition 1, those that no service depends on do so only for
    the time of one step: a file may start a long job beside its services."""
    live = live_jobs(run)
    if rollout.is_strict or facts.now_ms < progress_ms(run, rollout) + rollout.wait_ms:
        return live
    before = before_services(run, rollout)
    return [job for job in live if job.id in before or is_held(facts.state, job)]


def late_job(facts: Facts, run: Run, rollout: Rollout) -> Step | None:
    """A job that cannot start, that keeps a service waiting for too long, or of which there is no news.

    Other running jobs, and those with a `timeout`, have until that ends them.
    """
    for one, worker in unconfirmed.jobs(facts.state, run):
        is_late = facts.now_ms >= one.since_ms + one.stop_ms + rollout.wait_ms
        if is_late and one.job in run.jobs:
            return Step(Action.FAIL, run, one.job, unconfirmed.why_unknown(worker))
    live, limit = awaited_jobs(facts, run, rollout), in_words(rollout.wait_ms)
    running = [job for job in live if job.state is JobState.RUNNING]
    before = before_services(run, rollout)
    for job in running:
        is_late = job.id in before and facts.now_ms >= job.started_ms + rollout.wait_ms
        is_late = is_late and decode_spec(job).timeout_ms == DEFAULT_TIMEOUT_MS
        for worker in _offline_workers(facts.state, job):
            due_ms = worker.disconnected_ms + max(worker.restart_ms, rollout.wait_ms)
            if is_late or facts.now_ms >= due_ms:
                return Step(Action.FAIL, run, job.id, unconfirmed.why_unknown(worker))
        if is_late:
            building = job.live and facts.state.attempts[job.live].building
            what = (
                f"was still being prepared ({building}) after"
                if building
                else "did not finish within"
            )
            why = f"it {what} {limit}; give it a `timeout` if it needs longer"
            return Step(Action.FAIL, run, job.id, why)
    since_ms = progress_ms(run, rollout)
    for job in () if running else live:  # else it may wait for what a running one holds
        if job.state is not JobState.PENDING or job.waiting_for or is_held(facts.state, job):
            continue
        policy = policy_of(job)
        due_ms = since_ms + policy.delay_ms
        if job.history:
            due_ms = max(due_ms, job.history[-1].ended_ms + policy.retry_backoff_cap_ms)
        if facts.now_ms >= due_ms + rollout.wait_ms:
            what = (
                "it may have run, in whole or in part, and no retry started"
                if job.history
                else "it did not start"
            )
            why = f"{what} within {limit}: {Reasons(facts.state).of(run, job)}"
            return Step(Action.FAIL, run, job.id, why)
    return None


def _offline_workers(state: State, job: Job) -> list[Worker]:
    first = state.attempts.get(job.live)
    attempts = () if first is None else (first, *ranks.peers_of(state, first))
    return [worker for one in attempts if not (worker := state.workers[one.worker]).online]


def abandoned(facts: Facts, run: Run, rollout: Rollout) -> Iterator[Step]:
    """After a failure, cancel the jobs that have not started.

    One that runs may be a migration, which is safer finished than killed. It gets the time for one step,
    and so do the jobs that are declared to run after a failure.
    """
    scaling = [run.jobs[name] for name in scale_jobs(run) if name in run.jobs]
    live = live_jobs(run) + [job for job in scaling if not job.state.is_over]
    handlers = [job.id for job in jobs_of(run) if job.trigger == "any_failed"]
    spared = reached(run, handlers, lambda job: job.children)
    is_late = facts.now_ms >= rollout.progress_ms + rollout.wait_ms
    is_blocked = bool(unconfirmed.jobs(facts.state, run))
    for job in live:
        is_handler = job.id in spared or (job.trigger == "all_done" and bool(job.parents))
        if job.id == rollout.failed_job:
            yield Step(Action.CANCEL, run, job.id, rollout.failure, JobState.FAILED)
        elif is_late or not (job.state is JobState.RUNNING or is_handler):
            why = f"cancelled because '{rollout.failed_job}' failed"
            yield Step(Action.CANCEL, run, job.id, why, JobState.CANCELLED)
        elif job.id in rollout.parked and not job.waiting_for and not is_blocked:
            yield Step(Action.UNPARK, run, job.id)  # no new version is coming
