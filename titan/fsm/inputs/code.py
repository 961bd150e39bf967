"""Which version of a run's code a job and each of its attempts has.

Versions are numbered from 0, the submitted one; `Run.replaced_code` has all but the current. A job that has
started keeps its version through retries and suspensions, so new code never costs a healthy job its
checkpoint or steps, unless a repair moves it. Every other job gets the current one. The bundle is part of a
job's identity (`identity.py`), so only a repair can keep what other code has made.
"""

from __future__ import annotations

from typing import NamedTuple

from titan.fsm.inputs.sources import has_rerun_ancestor
from titan.fsm.state.model import Job, Run, inputs_of
from titan.fsm.state.watched import read_only
from titan.ids import AttemptId, Digest
from titan.limits import ATTEMPT_HISTORY_MAX
from titan.spec.model import JobSpec


class Code(NamedTuple):
    """A bundle, and the modification times of its files."""

    bundle: Digest
    times: Digest


def bundle_of(run: Run, spec: JobSpec) -> Digest:
    """Return the bundle of the job's running or last attempt; of a pending job, that of its next."""
    return code_of(run, spec).bundle if run.replaced_code else spec.bundle or run.bundle


def code_of(run: Run, spec: JobSpec, *, attempt: int = 0) -> Code:
    """The same with its times. `attempt` selects one from the job's history instead."""
    if not run.replaced_code and not spec.bundle:  # nearly every job
        return Code(run.bundle, (not run.bundle and spec.bundle_times) or run.bundle_times)
    job = read_only(run.jobs)[spec.id]
    if not follows_run(run, job, spec):
        return Code(spec.bundle, spec.bundle_times)
    if run.replaced_code:
        is_past = any(one.attempt == attempt for one in job.history)
        version = _version_at(run, job, attempt) if is_past else version_of(run, job)
        if version < len(run.replaced_code):
            return Code(run.replaced_code[version].bundle, run.replaced_code[version].bundle_times)
    is_own = spec.bundle == run.bundle and spec.bundle_times
    return Code(run.bundle, spec.bundle_times if is_own else run.bundle_times)


def follows_run(run: Run, job: Job, spec: JobSpec) -> bool:
    """Whether the job uses the run's project. Jobs that were added name its bundle themselves."""
    return spec.bundle in ("", run.bundle) or any(
        spec.bundle == one.bundle and (job.added is not None or job.seq < one.next_job_seq)
        for one in run.replaced_code
    )


def version_of(run: Run, job: Job) -> int:
    """Return the version that `bundle_of` describes."""
    moved = None if job.live or run.inputs is None else run.inputs.moved.get(job.id)
    if moved is not None and attempt_in_progress(run, job):
        return moved
    if last := attempt_in_progress(run, job) or (job.state.is_over and _last_attempt(job)):
        return _version_at(run, job, last)
    if job.added is not None and not _reopened_at(run, job):  # it belongs with its caller's code
        caller = read_only(run.jobs)[job.added.by]
        if last := attempt_in_progress(run, caller):
            return _version_at(run, caller, last)
    return len(run.replaced_code)


def attempt_in_progress(run: Run, job: Job) -> int:
    """Return the latest attempt of a job that has started and is not over; else 0."""
    if job.live or job.state.is_over:
        return job.live
    last = _last_attempt(job)
    is_current = last >= _reopened_at(run, job) and not has_rerun_ancestor(run, job, attempt=last)
    return last if is_current else 0


def note_attempt(run: Run, job: Job, attempt: AttemptId) -> None:
    """Record the version of an attempt that is being assigned, after the run's code was replaced."""
    version = version_of(run, job)
    if run.inputs is not None and run.inputs.moved.get(job.id, version) != version:
        del run.inputs.moved[job.id]
    if version != _version_at(run, job, attempt):
        known = inputs_of(run).code
        known[job.id] = (*known.get(job.id, ()), (attempt, version))[-ATTEMPT_HISTORY_MAX - 1 :]


def move(run: Run, job: Job) -> None:
    """Give the run's current code to a job that is between two attempts."""
    inputs_of(run).moved[job.id] = len(run.replaced_code)


def version_before(run: Run, job: Job, *, recorded_by: int) -> int:
    """Return the version of the attempt `recorded_by`, or without one, the job's previous version."""
    if recorded_by:
        return _version_at(run, job, recorded_by)
    changes = () if run.inputs is None else run.inputs.code.get(job.id, ())
    current = version_of(run, job)
    return next((version for _, version in reversed(changes) if version != current), 0)


def history(run: Run, job: Job, spec: JobSpec) -> tuple[Digest, ...]:
    """Return the bundle of each attempt in `job.history`, then that of the live one."""
    past = [code_of(run, spec, attempt=one.attempt).bundle for one in job.history]
    return (*past, bundle_of(run, spec)) if job.live else tuple(past)


def _version_at(run: Run, job: Job, attempt: int) -> int:
    changes = () if run.inputs is None else run.inputs.code.get(job.id, ())
    return next((version for first, version in reversed(changes) if first <= attempt), 0)


def _last_attempt(job: Job) -> int:
    return next((one.attempt for one in reversed(job.history) if one.cause != "retracted"), 0)


def _reopened_at(run: Run, job: Job) -> int:
    return 0 if run.inputs is None else run.inputs.reruns.get(job.id, 0)
