"""Resolves dependencies between runs, without a worker. Owns `State.dependents` and `archived_inputs`.

A dependency (`titan/spec/dependencies.py`) is held until its source has ended, and then takes a copy of
the result. The copy belongs to the dependent run, so the source may be archived or deleted afterwards.
A dependency that is rerun looks at its source again. Apply cannot read the archive, so the leader
supplies the outcomes of archived sources (`titan/master/duties/dependencies.py`).
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from titan import limits
from titan.api.dependencies import AdoptDependencies, SourceOutcome, SupplyInputs
from titan.api.states import JobState
from titan.fsm.files import artifacts
from titan.fsm.graph import dependents, propagation
from titan.fsm.jobs import attempts, lifecycle, recompute
from titan.fsm.kernel import allowances
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.results.tolerance import FAILURES
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.dependencies import AWAITING_MS, Dependents
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.watched import read_only
from titan.fsm.transient.held import is_of_future
from titan.ids import JobId, RunId
from titan.spec.dependencies import Source, is_dependency, source_of
from titan.spec.manifest import Manifest
from titan.spec.model import BlobRef

_PARENTS_READ_MAX: Final = 64


def look(turn: Turn, run: Run, job: Job) -> None:
    """End a dependency in a settled run, or hold it until its source has ended."""
    state, source = turn.state, source_of(decode_spec(job))
    other = run_of_source(state, run, source)
    found = None if other is None else read_only(other.jobs).get(source.job)
    job.not_before_ms = AWAITING_MS
    if other is None and state.segments:
        state.archived_inputs[run.id, job.id] = None
    elif other is None or found is None or _is_newer(run, created_ms=other.created_ms):
        _resolve(turn, run, job, source=source, outcome=None)
    elif found.state is JobState.COMPLETED and _is_being_stored(turn, other, found):
        lifecycle.ask_soon(turn, run, job, delay_ms=limits.TRANSIENT_LOOK_AGAIN_MS)
    elif found.state.is_over:
        manifest = state.artifacts.get(other.id, {}).get(found.id)
        _resolve(turn, run, job, source=source, outcome=outcome_of(other, found, manifest=manifest))
    else:
        awaited = state.dependents.setdefault(other.id, {})
        awaited.setdefault(found.id, Dependents()).waiting[run.id, job.id] = None


def _is_being_stored(turn: Turn, run: Run, job: Job) -> bool:
    """The transient result of a future leaves its run as a stored one."""
    if not is_of_future(turn.state, run, job):
        return False
    if propagation.why_not_now(turn.state, run):
        return True
    run = turn.state.runs[run.id]  # The caller's is read-only.
    return not recompute.make_readable(turn, run, run.jobs[job.id])


def run_of_source(state: State, run: Run, source: Source) -> Run | None:
    """Return the source's run if it is in memory. A run of another namespace does not exist."""
    other = read_only(state.runs).get(source.run)
    return other if other is not None and other.namespace == run.namespace else None


def outcome_of(run: Run, job: Job, *, manifest: Manifest | None) -> SourceOutcome:
    """Describe a job that has ended, for its dependents."""
    if job.state is not JobState.COMPLETED:
        return SourceOutcome(state=job.state, created_ms=run.created_ms, reason=_cause(run, job))
    large = manifest if job.output and job.output == artifacts.output_of(manifest) else None
    return SourceOutcome(
        state=job.state,
        created_ms=run.created_ms,
        output=job.output,
        notes=job.output_notes,
        blob=None if large is None else BlobRef(large.output, large.output_size),
        is_transient=large is not None and large.transient,
    )


def _cause(run: Run, job: Job) -> str:
    """Return the job's reason. For one that was skipped, that of its failed parent says more."""
    names = job.parents[:_PARENTS_READ_MAX] if job.upstream_failed else ()
    parents = map(read_only(run.jobs).__getitem__, names)
    return next((parent for parent in parents if parent.state in FAILURES), job).reason


def pass_on(turn: Turn, key: tuple[str, ...]) -> None:
    """Give a job's outcome to a batch of its dependents, and set the timer again for the others."""
    state, source = turn.state, Source(RunId(key[0]), JobId(key[1]))
    awaited = state.dependents[source.run]
    known = awaited[source.job]
    known.due_ms = 0
    if (ended := state.job(*source)) is not None and not ended.state.is_over:
        return  # It was rerun in the meantime.
    batch = list(islice(known.waiting, limits.DEPENDENCIES_AT_ONCE))
    for dependency in batch:
        del known.waiting[dependency]
    if known.waiting:
        dependents.jobs_ended(turn, source.run, [source.job])
    else:
        del awaited[source.job]
        if not awaited:
            del state.dependents[source.run]
    for run_id, name in batch:
        if (job := _resumed(turn, run_id, name)) is not None:
            look(turn, state.runs[run_id], job)
            lifecycle.refresh_run(turn, state.runs[run_id])


def _resumed(turn: Turn, run: RunId, name: JobId) -> Job | None:
    """Return the dependency if it waits and can end now. In an unsettled run, it looks again later."""
    job = turn.state.job(run, name)
    if job is None or job.not_before_ms != AWAITING_MS:
        return None
    if run in turn.state.unsettled:
        lifecycle.ask_soon(turn, turn.state.runs[run], job)
        return None
    return job


@handles(SupplyInputs)
def supply_inputs(state: State, cmd: SupplyInputs, at: Stamp) -> Outcome:
    """Resolve the dependencies, unless their sources have left the archive in the meantime."""
    turn = Turn(state, at)
    for given in cmd.inputs:
        state.archived_inputs.pop((given.run, given.job), None)
        if (job := _resumed(turn, given.run, given.job)) is None:
            continue
        run, source = state.runs[given.run], source_of(decode_spec(job))
        if given.is_outdated or run_of_source(state, run, source) is not None:
            look(turn, run, job)
        else:
            _resolve(turn, run, job, source=source, outcome=given.outcome)
        lifecycle.refresh_run(turn, run)
    return turn.done()


@handles(AdoptDependencies)
def adopt_dependencies(state: State, cmd: AdoptDependencies, at: Stamp) -> Outcome:
    """End the attempts of the dependencies among these jobs, and hold them like newer ones."""
    run = state.runs.get(cmd.run)
    if run is None:
        return Rejected("unknown_run", f"run {cmd.run} not found")
    if refusal := propagation.why_not_now(state, run):
        return refusal
    turn = Turn(state, at)
    for job in filter(None, map(run.jobs.get, cmd.jobs)):
        if not can_be_adopted(job):
            continue
        job.features |= Feature.DEPENDENCY
        if job.live:
            attempts.revoke(turn, state.attempts[job.live], cause="rerouted")
            lifecycle.take_back(turn, run, job)
        else:
            lifecycle.withdraw(turn, run, job)
        lifecycle.unblock_all(turn, run, [job])
    lifecycle.refresh_run(turn, run)
    return turn.done()


def can_be_adopted(job: Job) -> bool:
    """Return whether the job is a dependency that runs on a worker, or is queued for one."""
    is_queued = job.state is JobState.PENDING and not job.features & Feature.DEPENDENCY
    return bool(job.live or is_queued) and not job.parents and is_dependency(decode_spec(job))


# --- how a dependency ends ------------------------------------------------------------------------


def _resolve(
    turn: Turn, run: Run, job: Job, *, source: Source, outcome: SourceOutcome | None
) -> None:
    job.not_before_ms = 0
    call = dependents.detached_call_of(run, job)
    is_argument = call is None or call.features & Feature.TAKES_RESULTS
    if outcome is None or _is_newer(run, created_ms=outcome.created_ms):
        to, what = JobState.FAILED, f"has expired, or is not in namespace {run.namespace}"
    elif outcome.state is not JobState.COMPLETED:
        # A skipped job with `upstream_failed` is a failure for the trigger rule, but not for the run.
        job.upstream_failed = call is not None and _can_do_without(call)
        to = JobState.SKIPPED if job.upstream_failed else JobState.FAILED
        what = f"is {outcome.state.value}: {outcome.reason}".removesuffix(": ")
    elif (problem := _why_unusable(turn.state, run, outcome)) and is_argument:
        to, what = JobState.FAILED, problem
    else:
        to, what = JobState.COMPLETED, "has completed"
        if not problem:
            _copy_result(turn, run, job, outcome)
    reason = f"the input {source} {what}".encode()[: limits.ERROR_TEXT_BYTES_MAX]
    lifecycle.end(turn, run, job, to=to, reason=reason.decode(errors="ignore"))
    lifecycle.settle(turn, run, [job])


def _is_newer(run: Run, *, created_ms: int) -> bool:
    """Return whether a run is too new to be a detached call's input: its idempotency key was reused."""
    return run.is_detached and not run.is_grown and created_ms > run.created_ms


def _can_do_without(call: Job) -> bool:
    """Return whether the call's trigger rule can hold although one more of its parents fails."""
    if call.trigger == "any_success":
        return call.waiting_for != 1
    return call.trigger in dependents.RUNS_AFTER_FAILURE


def _why_unusable(state: State, run: Run, outcome: SourceOutcome) -> str:
    if outcome.is_transient:
        return "has a transient result, which cannot leave its run"
    if outcome.blob is not None and outcome.blob.digest not in state.blobs:
        return "had a large result, which has expired"
    # Small results pass at a full budget, so that the queue drains.
    size = len(outcome.output) + len(outcome.notes)
    refusal = allowances.why_not_expand(state, run.namespace, size=size)
    return f"cannot be copied: {refusal.why}" if refusal and size > limits.JOB_MEMORY_BYTES else ""


def _copy_result(turn: Turn, run: Run, job: Job, outcome: SourceOutcome) -> None:
    allowances.expand(turn.state, run.namespace, size=len(outcome.output) + len(outcome.notes))
    job.output, job.output_notes = outcome.output, outcome.notes
    if outcome.blob is not None:
        manifest = Manifest(output=outcome.blob.digest, output_size=outcome.blob.size)
        job.output = manifest.output_reference  # The source's may name its `held_output`.
        artifacts.keep_outputs(turn, run, job, manifest=manifest)
