"""Jobs with `result_from`, which take their result from another run (`titan run --inputs-from`).

Such a job ends as the job of the same name did there, with its output and artifacts. A foreach job takes
the list instead, and its instances take their results.
"""

from __future__ import annotations

import msgspec

from titan.api.states import JobState
from titan.fsm.files import artifacts
from titan.fsm.graph import marks
from titan.fsm.jobs import cache, foreach, lifecycle
from titan.fsm.kernel import allowances
from titan.fsm.kernel.handlers import Turn
from titan.fsm.state.model import Job, Run, State
from titan.spec.conditions import is_foreach
from titan.spec.model import JobSpec
from titan.spec.operations import ExpressionError
from titan.spec.version_gates import Since


def go_on(turn: Turn, run: Run, job: Job, spec: JobSpec) -> None:
    """End the job, or make its next instances. Raises `ExpressionError`."""
    if job.id not in run.foreach:
        other, source = _source(turn.state, run, spec)
        if not (is_foreach(spec) and job.id in other.foreach and source.state != JobState.SKIPPED):
            _take(turn, run, job, other=other, source=source)
            return
        foreach.decide(turn, run, job, spec, foreach.elements_of(other, job.id))
    foreach.go_on(turn, run, job, spec)


def _source(state: State, run: Run, spec: JobSpec) -> tuple[Run, Job]:
    other = state.runs.get(spec.result_from)
    if other is None or other.namespace != run.namespace:
        raise ExpressionError(f"run {spec.result_from}, which has its result, was not found")
    source = other.jobs.get(spec.id)
    if source is None or not source.state.is_over:
        raise ExpressionError(f"it has no result in run {other.id}")
    return other, source


def _take(turn: Turn, run: Run, job: Job, *, other: Run, source: Job) -> None:
    state = turn.state
    manifest = state.artifacts.get(other.id, {}).get(job.id)
    if manifest is not None and manifest.transient:
        raise ExpressionError(f"its result in run {other.id} was transient; add --only {job.id}")
    size = len(source.output) + len(source.output_notes) + len(msgspec.msgpack.encode(manifest))
    if (refusal := allowances.why_not_expand(state, run.namespace, size=size)) is not None:
        raise ExpressionError(refusal.why)
    allowances.expand(state, run.namespace, size=size)
    job.output, job.upstream_failed = source.output, source.upstream_failed
    job.output_notes = source.output_notes
    if manifest is not None:
        artifacts.keep_outputs(turn, run, job, manifest=manifest)
    to = JobState.FAILED if source.state is JobState.DEAD else source.state
    if job.id in other.partial:
        run.partial[job.id] = other.partial[job.id]
    reason = "taken from" if to is JobState.COMPLETED else f"it is {source.state.value} in"
    reason = f"{reason} run {other.id}"
    if state.version >= Since.CALL_CACHE:
        run.is_uncached |= other.bundle != run.bundle or cache.is_exception(state, other, source)
    if job.id in other.marks:
        reason = marks.inherit(run, job, other=other, source=job.id)
    lifecycle.end(turn, run, job, to=to, reason=reason)
    lifecycle.settle(turn, run, [job])
