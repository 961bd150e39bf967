"""Recomputes transient results that were lost or freed, when a consumer or a reader needs them.

The consumer is blocked and only the producer is reopened. If the producer's own inputs are gone too, the
same happens when it is about to start, and so on up the lineage. The producer keeps its output and manifest
meanwhile: other jobs go on seeing them, and `transient/consistency.py` compares the new result with them.
"""

from __future__ import annotations

from msgspec.structs import replace

from titan.api.states import JobState
from titan.api.transient import RESULT_GONE, StoreResult
from titan.fsm.files import artifacts, checkpoints
from titan.fsm.graph import propagation
from titan.fsm.inputs import sources
from titan.fsm.jobs import lifecycle
from titan.fsm.jobs.bulk import BulkReopen
from titan.fsm.jobs.retry import go_on_with_retry
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.rules.trigger_rules import assess, why_never
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.propagation import Retrying
from titan.fsm.transient.held import holder, is_of_future, missing_inputs
from titan.spec.operations import ExpressionError


def blocks(turn: Turn, run: Run, job: Job) -> bool:
    """Block the job until its transient inputs are available. The run is settled.

    Raises `ExpressionError`, which fails the job, if one of them cannot be recomputed.
    """
    missing = missing_inputs(turn.state, run, job)
    if not missing:
        return False
    for source in missing:
        if why := _why_not(run, source):
            raise ExpressionError(_lost(source, why))
    lost = [one for one in missing if one.state is JobState.COMPLETED][: turn.at.budget.allowance]
    sources.block(turn, run, job, until=(lost or missing)[-1].id)  # they end roughly in order
    if lost:
        _reopen(turn, run, lost)
    return True


@handles(StoreResult)
def store_result(state: State, cmd: StoreResult, at: Stamp) -> Outcome:
    """Does nothing unless the job is completed, with the transient result of a future."""
    run, job = state.runs.get(cmd.run), state.job(cmd.run, cmd.job)
    if run is None:
        return Rejected("unknown_run", f"run {cmd.run} not found")
    if job is None:
        return Rejected("unknown_job", f"run {cmd.run} has no job '{cmd.job}'")
    if refusal := propagation.why_not_now(state, run):
        return refusal
    turn = Turn(state, at)
    if why := make_readable(turn, run, job):
        return Rejected(RESULT_GONE, why)
    return turn.done()


def make_readable(turn: Turn, run: Run, job: Job) -> str:
    """Take the next step towards storing a future's result, or return why there is none. The run is
    settled."""
    state = turn.state
    if job.state is not JobState.COMPLETED or not is_of_future(state, run, job):
        return ""
    if (held := holder(state, run, job.id)) is not None:
        state.held_results[run.id][job.id] = replace(held, is_wanted=True)
        return ""
    if why := "its run was cancelled" if run.cancelled else _why_not(run, job):
        return _lost(job, why)
    _reopen(turn, run, [job])
    lifecycle.refresh_run(turn, run)
    return ""


def _lost(source: Job, why: str) -> str:
    return f"the transient result of '{source.id}' is lost and cannot be recomputed: {why}"


def _why_not(run: Run, source: Job) -> str:
    if source.state is JobState.COMPLETED:
        culprit = assess(run, source).culprit
        return "" if culprit is None else why_never(source, culprit)
    return f"the job is {source.state.value}" if source.state.is_over else ""


def _reopen(turn: Turn, run: Run, lost: list[Job]) -> None:
    """Reopen jobs with lost results. Unstarted children wait again; unlike in a rerun, none is reopened."""
    reopened = BulkReopen(turn, run)
    for source in lost:
        artifacts.drop_holder(turn.state, run.id, source.id)
        checkpoints.discard(turn, run.id, source.id)
        reopened.add(source, waiting_for=0, keeps_result=True)
    reopened.done()
    for source in lost:
        source.waiting_for = lifecycle.waiting_for(run, source)
    lifecycle.unblock_all(turn, run, [source for source in lost if not source.waiting_for])
    children = {name: None for source in lost for name in source.children}
    work = Retrying(turn.at.now_ms, lost[0].id, found=[], others=children)
    if not go_on_with_retry(turn, run, work, steps=turn.at.budget.allowance):
        propagation.keep_operation(turn, run, work)
