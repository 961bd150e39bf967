"""The last runs of a pipeline, and how each of its jobs fared in them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from itertools import islice

from titan.api.activity import (
    GetPipelineHistory,
    JobHistory,
    ListPipelineSummaries,
    PastJob,
    PastRun,
    PipelineHistory,
    PipelineSummary,
)
from titan.api.states import JobState
from titan.fsm.activity.scan import Scan
from titan.fsm.activity.summaries import failed_jobs, newest_first
from titan.fsm.rules.durations import is_good, median_ms, took_ms, usual_ms
from titan.fsm.state.model import Job, Run, State
from titan.ids import JobId
from titan.limits import GRID_JOBS_MAX, GRID_RUNS_MAX, LIST_PAGE_MAX, USUAL_RUNS


def get_pipeline_history(state: State, query: GetPipelineHistory) -> PipelineHistory:
    """Answers `GetPipelineHistory`; it is empty for a name that no run has."""
    runs = [run for run in newest_first(state) if run.name == query.name]
    return pipeline_history(runs, limit=query.limit)


def pipeline_history(runs: list[Run], *, limit: int) -> PipelineHistory:
    """Of these runs, which are newest first."""
    last = runs[: max(1, min(limit, GRID_RUNS_MAX))]
    names = job_names(last)
    return PipelineHistory(
        total=len(runs),
        usual_ms=usual_ms(runs),
        runs=_past_runs(last),
        jobs=[_job_history(name, last) for name in names[:GRID_JOBS_MAX]],
        is_cut=len(names) > GRID_JOBS_MAX,
        parameters=runs[0].parameters if runs else {},
    )


class SummariesScan(Scan[ListPipelineSummaries, list[PipelineSummary]]):
    """Answers `ListPipelineSummaries`."""

    def __init__(self, _query: ListPipelineSummaries) -> None:
        self._last: dict[str, list[PastRun]] = defaultdict(list)
        self._took_ms: dict[str, list[int]] = defaultdict(list)

    def add(self, runs: Iterable[Run]) -> None:
        """Keep the last runs of each pipeline, and the durations of its last good ones."""
        for run in runs:
            if run.name not in self._last and len(self._last) >= LIST_PAGE_MAX:
                continue
            if len(self._last[run.name]) < USUAL_RUNS:
                self._last[run.name].append(past_run(run))
            if is_good(run) and len(self._took_ms[run.name]) < USUAL_RUNS:
                self._took_ms[run.name].append(took_ms(run))

    def answer(self, _state: State) -> list[PipelineSummary]:
        """Return the pipeline that ran last first."""
        return [
            PipelineSummary(name=name, usual_ms=median_ms(self._took_ms[name]), runs=last[::-1])
            for name, last in self._last.items()
        ]


def job_names(runs: list[Run]) -> list[JobId]:
    """In the order of the newest run. When not all can be told, those that have failed come first."""
    names = dict.fromkeys(name for run in runs for name in islice(run.jobs, GRID_JOBS_MAX + 1))
    if len(names) > GRID_JOBS_MAX:
        names = dict.fromkeys(job.id for run in runs for job in failed_jobs(run)) | names
    return list(names)


def _past_runs(runs: list[Run]) -> list[PastRun]:
    return [past_run(run) for run in reversed(runs)]


def past_run(run: Run) -> PastRun:
    """A run as the head of a column."""
    return PastRun(
        id=run.id,
        state=run.state.value,
        created_ms=run.created_ms,
        took_ms=took_ms(run),
        version=run.pipeline_version,
        marked=len(run.marks),
    )


def _job_history(name: JobId, runs: list[Run]) -> JobHistory:
    past = [past_job(run, run.jobs[name]) if name in run.jobs else None for run in reversed(runs)]
    return job_history(name, past)


def job_history(name: JobId, past: list[PastJob | None]) -> JobHistory:
    """A row of these cells."""
    real = (one for one in past if one and not one.marked)
    good = (one.took_ms for one in real if one.state == JobState.COMPLETED and one.took_ms)
    return JobHistory(id=name, usual_ms=median_ms(good), runs=past)


def past_job(run: Run, job: Job) -> PastJob:
    """A job as a cell."""
    has_run = job.state.is_over and job.started_ms
    took = job.ended_ms - job.started_ms if has_run else 0
    return PastJob(job.state.value, took, marked=int(job.id in run.marks))
