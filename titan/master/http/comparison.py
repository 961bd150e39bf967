"""What differs between a run and another one, by default the last good run of the same name."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Container, Mapping, Sequence
from itertools import chain
from typing import Any, Final

import msgspec

from titan.api.activity import SearchRuns
from titan.api.rules import Can
from titan.api.runs import GetRun, RunView
from titan.api.states import JobState, Mark, RunState
from titan.errors import NotFound
from titan.fsm.archive.segments import key_of
from titan.fsm.queries.views import run_view
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Job, Run, State
from titan.ids import JobId, RunId
from titan.limits import (
    COMPARED_JOBS_MAX,
    COMPARED_OUTPUT_BYTES_MAX,
    GRID_RUNS_MAX,
    ROWS_PER_TURN_MAX,
)
from titan.master.history.reading import Reading
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint
from titan.master.http.outputs import OutputView, shown
from titan.master.http.sources import run_named
from titan.pipeline_file.written_form import job_form


class ComparisonQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`base` is the run to compare with, by default the previous COMPLETED run of the same name."""

    base: str = ""
    consistent: bool = False


class Difference(msgspec.Struct, frozen=True):
    """A value in the base run and in this run; null if absent."""

    name: str
    before: Any
    after: Any


class JobOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """A job's result in one of the two runs. `output` is included only if the outputs differ."""

    state: str
    took_ms: int | None
    output: OutputView | None
    mark: Mark | None = None


class ComparedJob(msgspec.Struct, frozen=True, kw_only=True):
    """A job in either run, with the fields of its definition that differ."""

    id: JobId
    before: JobOutcome | None
    after: JobOutcome | None
    declaration: list[Difference]


class Comparison(msgspec.Struct, frozen=True, kw_only=True):
    """`jobs` lists failures and marks first, then other differences. `more_jobs` counts the rest."""

    base: RunView
    parameters: list[Difference]
    labels: list[Difference]
    files_differ: bool
    jobs: list[ComparedJob]
    more_jobs: int


async def get_comparison(api: Api, call: Call) -> Comparison:
    """404 when there is no good run to compare with."""
    query: ComparisonQuery = call.query
    run = run_named(api, call.path["run"])
    base = query.base or await last_good(api.history, run)
    await api.history.include(base)
    earlier = run_named(api, base)
    view = api.read(GetRun(run=earlier.id))  # it says whether the run is archived
    return msgspec.structs.replace(await compare(api.state, run, base=earlier), base=view)


async def last_good(history: Reading, run: Run) -> RunId:
    """The newest COMPLETED run of the same name that was submitted before. Raises `NotFound`."""
    search = SearchRuns(name=run.name, state=RunState.COMPLETED, until_ms=run.created_ms + 1)
    for other in (await history.runs(search, limit=GRID_RUNS_MAX))[0]:
        if other.created_ms < run.created_ms or key_of(await history.filled(other)) < key_of(run):
            history.note_period(run.name, since_ms=other.created_ms)
            return other.id
    history.note_period(run.name, since_ms=0)
    raise NotFound(f"no earlier run of {run.name} has completed", hint=history.incomplete)


async def compare(state: State, run: Run, *, base: Run) -> Comparison:
    """Only the jobs that are shown are decoded: a run may have 100,000."""
    view = run_view(state, base)
    before, after = base.jobs.copy(), run.jobs.copy()  # the runs may change, or go, meanwhile
    marks = base.marks.copy(), run.marks.copy()
    names = await _ranked(before, after, marked=marks[0].keys() | marks[1])
    first = names[:COMPARED_JOBS_MAX]
    pairs = [(before[name], after[name]) for name in first if name in before and name in after]
    return Comparison(
        base=view,
        parameters=_differences(base.parameters, run.parameters),
        labels=_differences(base.labels, run.labels),
        files_differ=base.bundle != run.bundle
        or any(decode_spec(old).bundle != decode_spec(new).bundle for old, new in pairs),
        jobs=[_compared(name, before.get(name), after.get(name), marks) for name in first],
        more_jobs=len(names) - len(first),
    )


async def _ranked(
    before: Mapping[JobId, Job], after: Mapping[JobId, Job], *, marked: Container[JobId]
) -> list[JobId]:
    """The jobs of both runs by rank, and within a rank in their order."""
    ranks = defaultdict(list)
    for at, name in enumerate(chain(after, before), start=1):
        if at <= len(after) or name not in after:
            rank = 0 if name in marked else _rank(before.get(name), after.get(name))
            ranks[rank].append(name)
        if at % ROWS_PER_TURN_MAX == 0:
            await asyncio.sleep(0)
    return list(chain.from_iterable(ranks[rank] for rank in sorted(ranks)))


def _rank(old: Job | None, new: Job | None) -> int:
    """Failures, changed declarations, other results, the rest."""
    if new is not None and new.state in (JobState.FAILED, JobState.DEAD):
        return 0
    if old is None or new is None or old.spec != new.spec or old.parents != new.parents:
        return 1
    return 2 if old.state is not new.state or old.output != new.output else 3


def _compared(
    name: JobId, old: Job | None, new: Job | None, marks: Sequence[Mapping[JobId, Mark]]
) -> ComparedJob:
    declaration: list[Difference] = []
    with_output = False
    if old is not None and new is not None:
        declaration = _differences(job_form(decode_spec(old)), job_form(decode_spec(new)))
        with_output = old.output != new.output and old.state is new.state is JobState.COMPLETED
    before, after = (
        _outcome(job, mark=known.get(name), with_output=with_output) if job else None
        for job, known in zip((old, new), marks, strict=True)
    )
    return ComparedJob(id=name, before=before, after=after, declaration=declaration)


def _outcome(job: Job, *, mark: Mark | None, with_output: bool) -> JobOutcome:
    head = job.output[:COMPARED_OUTPUT_BYTES_MAX]
    return JobOutcome(
        state=job.state.value,
        took_ms=job.ended_ms - job.started_ms if job.started_ms and job.ended_ms else None,
        output=shown(head, size=len(job.output)) if with_output else None,
        mark=mark,
    )


def _differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[Difference]:
    both = (Difference(name, before.get(name), after.get(name)) for name in {**after, **before})
    return [one for one in both if one.before != one.after]


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/runs/{run}/comparison", Can.VIEW, get_comparison,
             "Compare a run with an earlier run", Comparison, ComparisonQuery),
)  # fmt: skip
