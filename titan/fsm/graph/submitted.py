"""The jobs of a run as they were submitted, without what tasks, retries and people added or changed.

Submitted jobs come first in `Run.jobs`, so a count identifies them. Code that changes the declaration of a
job calls `preserve` first.
"""

from __future__ import annotations

from itertools import islice, takewhile

import msgspec

from titan.fsm.graph import revisions
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.records import instance_id
from titan.spec.model import JobSpec


def preserve(run: Run, job: Job) -> None:
    """Keep the job's declaration if this is its first change."""
    if run.submitted_jobs and job.added is None:
        if run.submitted_specs is None:
            run.submitted_specs = {}
        if job.id not in run.submitted_specs:
            run.submitted_specs[job.id] = msgspec.msgpack.encode(_declared(run, job))


def submitted_jobs(state: State, run: Run) -> tuple[JobSpec, ...]:
    """Return the jobs that the run started with."""
    if not run.submitted_jobs:
        return _from_history(state, run)
    return tuple(declaration_of(run, job) for job in islice(run.jobs.values(), run.submitted_jobs))


def declaration_of(run: Run, job: Job) -> JobSpec:
    """Return the job as its pipeline declares it."""
    kept = (run.submitted_specs or {}).get(job.id)
    return _declared(run, job) if kept is None else msgspec.msgpack.decode(kept, type=JobSpec)


def redeclare(run: Run, spec: JobSpec) -> None:
    """Replace a preserved job's declaration with that from the run's new pipeline file."""
    if run.submitted_specs is not None and spec.id in run.submitted_specs:
        run.submitted_specs[spec.id] = msgspec.msgpack.encode(spec)


def _declared(run: Run, job: Job) -> JobSpec:
    """Return the job without its own foreach instances among its parents."""
    spec, expansion = decode_spec(job), run.foreach.get(job.id)
    if expansion is not None and job.parents[-1:] == (instance_id(job.id, expansion.count - 1),):
        return msgspec.structs.replace(spec, depends_on=job.parents[: -expansion.count])
    return spec


def _from_history(state: State, run: Run) -> tuple[JobSpec, ...]:
    """Recover the submitted jobs of a run from before version 7 by undoing its retained revisions."""
    history = revisions.of(state, run.id)
    end = min((one.first_added for one in history if one.added), default=state.next_job_seq)

    def was_submitted(job: Job) -> bool:
        is_generated = job.id in run.budget_gates or decode_spec(job).instance_of
        return job.seq < end and job.added is None and not is_generated

    specs = {job.id: _declared(run, job) for job in takewhile(was_submitted, run.jobs.values())}
    for revision in reversed(history):
        for change in revision.changed:
            if change.job in specs:
                specs[change.job] = msgspec.structs.replace(
                    specs[change.job], **change.before.given()
                )
    return tuple(specs.values())
