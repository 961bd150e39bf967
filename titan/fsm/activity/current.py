"""What goes on now, what has failed lately, and what waits for a person."""

from __future__ import annotations

from itertools import islice

from titan.api.activity import (
    Activity,
    Decisions,
    GetActivity,
    GetDecisions,
    LiveRun,
    PipelineFailure,
)
from titan.api.states import JobState, RunState
from titan.fsm.activity.summaries import by_pipeline, live_jobs, newest_first, only_serves, summary
from titan.fsm.budgets.views import budget_view
from titan.fsm.gates.views import gate_view
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.runs.durations import expected_end_ms, good_runs
from titan.fsm.state.model import Run, State
from titan.limits import ACTIVITY_ROWS_MAX


def get_activity(state: State, query: GetActivity) -> Activity:
    """Answers `GetActivity`. Runs with a job on a worker come first, then the oldest."""
    runs = [run for run in newest_first(state) if not run.parent_run]
    pipelines, reasons = by_pipeline(runs), Reasons(state)
    live = [run for run in reversed(runs) if not run.ended_ms and not only_serves(run)]
    live.sort(key=lambda run: JobState.RUNNING not in run.counts)
    failed = by_pipeline(
        run
        for run in runs
        if run.state is RunState.FAILED and not 0 < run.ended_ms < query.since_ms
    )
    recovered = {name: _has_recovered(pipelines[name], since=failed[name][0]) for name in failed}
    return Activity(
        live=[_live(run, pipelines[run.name], reasons) for run in live[:ACTIVITY_ROWS_MAX]],
        live_total=len(live),
        failures=[
            PipelineFailure(
                run=summary(failed[name][0], reasons=reasons),
                count=len(failed[name]),
                has_recovered=recovered[name],
            )
            for name in sorted(failed, key=recovered.__getitem__)[:ACTIVITY_ROWS_MAX]
        ],
        failures_total=len(failed),
    )


def _has_recovered(runs: list[Run], *, since: Run) -> bool:
    return next(run for run in runs if run is since or run.state is RunState.COMPLETED) is not since


def _live(run: Run, alike: list[Run], reasons: Reasons) -> LiveRun:
    at = live_jobs(reasons.state, run)
    told = summary(run, reasons=reasons, at=at)
    running = [job for job in at if job.state is JobState.RUNNING]
    return LiveRun(run=told, expected_end_ms=expected_end_ms(running, earlier=good_runs(alike)))


def get_decisions(state: State, _query: GetDecisions) -> Decisions:
    """Answers `GetDecisions`. A budget that asks by a gate is told as that gate."""
    live = [run for run in newest_first(state) if not run.ended_ms][::-1]
    reasons = Reasons(state)
    gates = (
        gate_view(run, run.jobs[name], reasons=reasons)
        for run in live
        for name in run.gates
        if run.jobs[name].state is JobState.WAITING
    )
    names = dict.fromkeys(name for run in live if run.unpaid for name in run.budgets)
    views = (budget_view(state, state.budgets[name]) for name in names if name in state.budgets)
    budgets = [view for view in views if view.exhausted and not view.gate]
    return Decisions(
        gates=list(islice(gates, ACTIVITY_ROWS_MAX)),
        budgets=budgets[:ACTIVITY_ROWS_MAX],
        total=len(budgets) + sum(run.counts.get(JobState.WAITING, 0) for run in live),
    )
