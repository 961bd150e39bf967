"""Where the files are that a job takes: a ranker among workers that have room, never a condition.

The worker that ran a parent has what the parent left in its cache; the one of the last attempt has the
checkpoint. So nobody has to report anything.
"""

from __future__ import annotations

from titan.fsm.state.model import Job, Run, State
from titan.fsm.transient.consumers import inputs
from titan.ids import WorkerId


def nearest(state: State, run: Run, job: Job) -> list[WorkerId]:
    """The workers that have any of the job's files or arguments, those with the most bytes first."""
    held: dict[WorkerId, int] = {}
    checkpoint = state.checkpoints.get(run.id, {}).get(job.id)
    if checkpoint is not None and job.worker:
        held[job.worker] = checkpoint.manifest.size
    for name, manifest in inputs(state, run, job) if run.id in state.artifacts else ():
        worker = run.jobs[name].worker
        held[worker] = held.get(worker, 0) + manifest.size + manifest.output_size
    return sorted(held, key=lambda worker: (-held[worker], worker))


def parents_worker(run: Run, job: Job) -> WorkerId:
    """Where the parent that ended last ran; "" when no parent ran anywhere."""
    best = (-1, WorkerId(""))
    for name in job.parents:
        parent = run.jobs.get(name)
        if parent is not None and parent.worker and parent.ended_ms > best[0]:
            best = (parent.ended_ms, parent.worker)
    return best[1]
