"""Recomputes transient results that were lost or freed, when a consumer is about to start.

The consumer is blocked and only the producer is reopened. If the producer's own inputs are gone too, the
same happens when it is about to start, and so on up the lineage. The producer keeps its output and manifest
meanwhile: other jobs go on seeing them, and `transient/consistency.py` compares the new result with them.
"""

from __future__ import annotations

from titan.api.states import JobState
from titan.fsm.files import artifacts, checkpoints
from titan.fsm.graph import propagation
from titan.fsm.inputs import sources
from titan.fsm.jobs import lifecycle
from titan.fsm.jobs.bulk import BulkReopen
from titan.fsm.jobs.retry import go_on_with_retry
from titan.fsm.kernel.handlers import Turn
from titan.fsm.rules.trigger_rules import assess, why_never
from titan.fsm.state.model import Job, Run
from titan.fsm.state.propagation import Retrying
from titan.fsm.transient.held import missing_inputs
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
            raise ExpressionError(
                f"the transient result of '{source.id}' is lost and cannot be recomputed: {why}"
            )
    lost = [one for one in missing if one.state is JobState.COMPLETED][: turn.at.budget.allowance]
    sources.block(turn, run, job, until=(lost or missing)[-1].id)  # they end roughly in order
    if lost:
        _reopen(turn, run, lost)
    return True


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
