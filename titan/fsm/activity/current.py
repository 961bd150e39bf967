"""What goes on now, what has failed lately, and what waits for a person."""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterable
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
from titan.fsm.activity.scan import Scan, still_kept
from titan.fsm.activity.summaries import live_jobs, only_serves, summary
from titan.fsm.budgets.views import budget_view
from titan.fsm.gates.views import gate_view
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.rules.durations import expected_end_ms, good_runs
from titan.fsm.state.model import Run, State
from titan.limits import ACTIVITY_ROWS_MAX


class ActivityScan(Scan[GetActivity, Activity]):
    """Answers `GetActivity`. Runs with a job on a worker come first, then the oldest."""

    def __init__(self, query: GetActivity) -> None:
        self._since_ms = query.since_ms
        self._running: deque[Run] = deque(maxlen=ACTIVITY_ROWS_MAX)  # the oldest so far
        self._waiting: deque[Run] = deque(maxlen=ACTIVITY_ROWS_MAX)
        self._live_total = 0
        self._detached: set[tuple[str, RunState]] = set()  # One call stands for those of its task.
        self._completed: dict[str, list[Run]] = defaultdict(list)  # by pipeline, as the following
        self._last_failed: dict[str, Run] = {}
        self._failures: Counter[str] = Counter()
        self._has_recovered: dict[str, bool] = {}

    def add(self, runs: Iterable[Run]) -> None:
        """Count the runs, and keep those that may be listed."""
        for run in runs:
            if run.parent_run:
                continue
            if not run.ended_ms and not only_serves(run):
                self._live_total += 1
                self._add_live(run)
            if run.state is RunState.COMPLETED:
                self._completed[run.name].append(run)
            elif run.state is RunState.FAILED and not 0 < run.ended_ms < self._since_ms:
                self._failures[run.name] += 1
                self._last_failed.setdefault(run.name, run)
                self._has_recovered.setdefault(
                    run.name, run.name in self._completed and not run.is_detached
                )

    def _add_live(self, run: Run) -> None:
        if run.is_detached:
            if (run.name, run.state) in self._detached:
                return
            self._detached.add((run.name, run.state))
        (self._running if JobState.RUNNING in run.counts else self._waiting).appendleft(run)

    def answer(self, state: State) -> Activity:
        """Describe the listed runs as they are now."""
        reasons, recovered = Reasons(state), self._has_recovered
        live = still_kept(state, [*self._running, *self._waiting])[:ACTIVITY_ROWS_MAX]
        names = sorted(recovered, key=recovered.__getitem__)[:ACTIVITY_ROWS_MAX]
        return Activity(
            live=[_live(run, self._completed[run.name], reasons) for run in live],
            live_total=self._live_total,
            failures=[
                PipelineFailure(
                    run=summary(run, reasons=reasons),
                    count=self._failures[run.name],
                    has_recovered=recovered[run.name],
                )
                for run in still_kept(state, map(self._last_failed.__getitem__, names))
            ],
            failures_total=len(self._failures),
        )


def _live(run: Run, alike: list[Run], reasons: Reasons) -> LiveRun:
    at = live_jobs(reasons.state, run)
    told = summary(run, reasons=reasons, at=at)
    running = [job for job in at if job.state is JobState.RUNNING]
    return LiveRun(run=told, expected_end_ms=expected_end_ms(running, earlier=good_runs(alike)))


class DecisionsScan(Scan[GetDecisions, Decisions]):
    """Answers `GetDecisions`. A budget that asks by a gate is told as that gate."""

    def __init__(self, _query: GetDecisions) -> None:
        self._runs: list[Run] = []

    def add(self, runs: Iterable[Run]) -> None:
        """Keep the runs that wait for a person or a budget."""
        self._runs += (run for run in runs if run.unpaid or JobState.WAITING in run.counts)

    def answer(self, state: State) -> Decisions:
        """List their gates and budgets, oldest first."""
        runs = still_kept(state, reversed(self._runs))
        return _decisions(state, [run for run in runs if not run.ended_ms])


def _decisions(state: State, live: list[Run]) -> Decisions:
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
