"""Which worker holds which transient result.

A transient result has a manifest like any other, but no master has its blobs. It is available while it has
a row in `State.held_results`. Otherwise it was freed or lost, and `jobs/recompute.py` makes it again on
demand.
"""

from __future__ import annotations

from msgspec.structs import replace

from titan.api.transient import DropResults, RecordStoredResult, ReleaseResults
from titan.fsm.files import artifacts
from titan.fsm.inputs import sources
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Attempt, Job, Run, State, Worker
from titan.fsm.state.transient import HeldResult
from titan.fsm.transient.consumers import inputs, is_intermediate
from titan.ids import JobId
from titan.limits import STORING_HINT_MS_MIN, TRANSIENT_RELEASED_AT_ONCE


def is_transient(state: State, run: Run, job: JobId) -> bool:
    """Return whether the job has a transient result, available or not."""
    manifest = state.artifacts.get(run.id, {}).get(job) if run.has_transient else None
    return manifest is not None and manifest.transient


def holder(state: State, run: Run, job: JobId) -> HeldResult | None:
    """Return where the job's transient result is; None if it was dropped or its worker is gone."""
    held = state.held_results.get(run.id, {}).get(job)
    worker = None if held is None else state.workers.get(held.worker)
    return None if worker is None or worker.is_overdue else held


def missing_inputs(state: State, run: Run, job: Job) -> list[Job]:
    """Return the jobs whose transient results this one needs and cannot have now."""
    names = [
        name
        for name, manifest in inputs(state, run, job)
        if manifest.transient and holder(state, run, name) is None
    ]
    if run.reopened:  # its expressions must not see the state of a job that is being recomputed
        names += [name for name in sources.unfinished(run, job) if is_transient(state, run, name)]
    return [run.jobs[name] for name in dict.fromkeys(names)]


def may_hold(worker: Worker) -> bool:
    """Return whether the worker is trusted to name digests without uploading their content. One that is
    limited to namespaces could claim the blobs of others that way."""
    return worker.policy is None or not worker.policy.namespaces


def record(state: State, run: Run, attempt: Attempt) -> None:
    """The attempt has succeeded and its worker holds the result."""
    run.has_transient = True
    has_future = decode_spec(run.jobs[attempt.job]).has_future
    held = HeldResult(attempt.worker, attempt.id, has_future=has_future)
    state.held_results.setdefault(run.id, {})[attempt.job] = held


def is_of_future(state: State, run: Run, job: Job) -> bool:
    """Return whether the job has a transient result that is stored on request."""
    return is_transient(state, run, job.id) and decode_spec(job).has_future


@handles(ReleaseResults)
def release_results(state: State, cmd: ReleaseResults, at: Stamp) -> Outcome:
    """A result that no job consumes is final, and so is stored."""
    rows = state.held_results.get(cmd.run, {})
    if len(cmd.jobs) > TRANSIENT_RELEASED_AT_ONCE:
        return Rejected("invalid", f"at most {TRANSIENT_RELEASED_AT_ONCE} results can be released")
    for name in cmd.jobs:
        if (held := rows.get(name)) is not None and held.has_future:
            run = state.runs[cmd.run]
            is_wanted = held.is_wanted or not is_intermediate(run, run.jobs[name])
            rows[name] = replace(held, has_future=False, is_wanted=is_wanted)
    return Turn(state, at).done()


@handles(RecordStoredResult)
def record_stored_result(state: State, cmd: RecordStoredResult, at: Stamp) -> Outcome:
    """Make it an ordinary result, unless the job has run again. It can never be recomputed then, so
    its reader and its consumers have the same value."""
    turn, held = Turn(state, at), state.held_results.get(cmd.run, {}).get(cmd.job)
    if held is None or held.attempt != cmd.attempt:
        return turn.done()
    old, run = state.artifacts[cmd.run][cmd.job], state.runs[cmd.run]
    stored = replace(old, transient=False, output=cmd.digest, held_output=old.output)
    if problem := artifacts.why_not_outputs(state, stored):
        return Rejected("invalid", problem)
    artifacts.keep_outputs(turn, run, run.jobs[cmd.job], manifest=stored)
    return turn.done()


@handles(DropResults)
def drop_results(state: State, cmd: DropResults, at: Stamp) -> Outcome:
    """Forget where the results are. The leader then tells their workers to delete them."""
    for job, attempt in cmd.results.items():
        held = state.held_results.get(cmd.run, {}).get(job)
        if held is not None and held.attempt == attempt:
            artifacts.drop_holder(state, cmd.run, job)
    return Turn(state, at).done()


def storing_hint(run: Run) -> str:
    """Return advice for a finished run that spent most of its time storing intermediates, else ""."""
    if not run.ended_ms or run.storing_ms < max(STORING_HINT_MS_MIN, run.work_us // 1000):
        return ""
    percent = 100 * run.storing_ms // (run.storing_ms + run.work_us // 1000)
    return (
        f"jobs spent {percent}% of their time storing intermediate results; "
        "set `transient` on the pipeline or its jobs to keep them on the workers"
    )
