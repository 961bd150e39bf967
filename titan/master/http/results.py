"""Results for the dashboard: the artifacts of a run that it can render, and numeric outputs over time."""

from __future__ import annotations

import asyncio
import json
import math
from collections import Counter
from collections.abc import Iterator
from itertools import dropwhile, islice
from typing import Annotated, Final

import msgspec

from titan.api.activity import SearchRuns
from titan.api.fanouts import CALLS
from titan.api.rules import Can
from titan.api.states import JobState
from titan.calls.plain_outputs import is_encoded, plain_of
from titan.fsm.rules.fan_outs import group_of, has_key
from titan.fsm.state.model import Run
from titan.ids import Digest, JobId, RunId
from titan.limits import (
    GRID_RUNS_MAX,
    LIST_PAGE_MAX,
    PLOTTED_DEPTH_MAX,
    PLOTTED_JOBS_MAX,
    PLOTTED_SERIES_MAX,
    RESULT_FILES_MAX,
    RESULT_JOB_FILES_MAX,
    RESULT_LISTINGS_MAX,
    ROWS_PER_TURN_MAX,
)
from titan.master.history.deleted import start_of
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, ReadQuery
from titan.master.http.outputs import entries_of
from titan.master.http.sources import run_named

_RENDERED: Final = (
    *(".md", ".markdown", ".csv", ".tsv", ".xml", ".html", ".htm"),
    *(".png", ".jpg", ".jpeg", ".gif", ".webp", ".svg"),
)
_EXACT_MAX: Final = 2**53  # a browser would round larger integers, which are identifiers anyway
_NUMBER_OR_OBJECT: Final = frozenset(b"-0123456789{")

Key = tuple[JobId, tuple[str, ...]]


class ResultFile(msgspec.Struct, frozen=True, kw_only=True):
    """An artifact that the dashboard can render."""

    job: JobId
    path: str
    size: int
    digest: Digest


class RunResults(msgspec.Struct, frozen=True, kw_only=True):
    """Reports, tables and images, in the order of their jobs. `is_cut`: there may be more.

    With `files_expired`, they have been deleted.
    """

    files: list[ResultFile]
    is_cut: bool
    files_expired: bool = False


class SeriesQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The last `limit` runs, or those that end with `run`."""

    limit: Annotated[int, msgspec.Meta(ge=1)] = 25
    run: str = ""
    consistent: bool = False


class PlottedRun(msgspec.Struct, frozen=True):
    """A run on the horizontal axis."""

    id: RunId
    created_ms: int


class Series(msgspec.Struct, frozen=True, kw_only=True):
    """The number at `keys` in a job's output, for each run; null where the run has none."""

    job: JobId
    keys: tuple[str, ...]
    values: list[float | None]


class OutputSeries(msgspec.Struct, frozen=True, kw_only=True):
    """Numeric outputs of completed jobs, oldest run first. `is_cut`: runs or series were left out."""

    runs: list[PlottedRun]
    series: list[Series]
    is_cut: bool


async def list_results(api: Api, call: Call) -> RunResults:
    """Chosen by file name; the dashboard checks the content. Failed jobs are the last to be cut."""
    run = run_named(api, call.path["run"])
    if expired := api.history.expired(run.id):
        api.history.deleted = expired
        return RunResults(files=[], is_cut=False, files_expired=True)
    manifests = dict(api.state.artifacts.get(run.id, {}))  # the run may change meanwhile
    files: list[ResultFile] = []
    listings, is_cut = 0, False
    places: dict[JobId, int] = {}
    failed: list[JobId] = []
    for at, (job, record) in enumerate(list(run.jobs.items()), start=1):
        if at % ROWS_PER_TURN_MAX == 0:
            await asyncio.sleep(0)
        if job in manifests and not manifests[job].transient:
            places[job] = at
            if record.state in (JobState.FAILED, JobState.DEAD):
                failed.append(job)
    for at, job in enumerate(dict.fromkeys([*failed, *places]), start=1):
        if at % ROWS_PER_TURN_MAX == 0:
            await asyncio.sleep(0)
        manifest = manifests[job]
        listings += bool(manifest.listing)
        if manifest.listing and listings > RESULT_LISTINGS_MAX:
            is_cut = True
            continue
        entries = await entries_of(api, manifest)
        found = [one for one in entries if one.digest and one.path.lower().endswith(_RENDERED)]
        found.sort(key=lambda one: one.path.count("/"))  # a report comes before its assets
        is_cut |= len(found) > RESULT_JOB_FILES_MAX
        files += (
            ResultFile(job=job, path=one.path, size=one.size, digest=one.digest)
            for one in found[:RESULT_JOB_FILES_MAX]
        )
        if len(files) > RESULT_FILES_MAX:
            files, is_cut = files[:RESULT_FILES_MAX], True
            break
    return RunResults(files=sorted(files, key=lambda one: places[one.job]), is_cut=is_cut)


async def get_series(api: Api, call: Call) -> OutputSeries:
    """Empty for a name that no run has."""
    query: SeriesQuery = call.query
    last = api.state.runs.get(RunId(query.run))
    search = SearchRuns(name=call.path["name"], until_ms=last.created_ms + 1 if last else 0)
    most = min(query.limit, GRID_RUNS_MAX)
    found, total = await api.history.runs(search, limit=LIST_PAGE_MAX if last else most)
    runs = iter(found)
    if query.run:
        runs = dropwhile(lambda one: one.id != query.run, runs)
    newest = list(islice(runs, most))
    api.history.note_period(search.name, since_ms=start_of(newest, asked=most))
    values: dict[Key, list[float | None]] = {}
    is_cut = len(newest) == most and api.history.note_columns(asked=query.limit, total=total)
    for at, run in enumerate(newest, start=1):
        await asyncio.sleep(0)
        outputs = list(islice(_outputs(await api.history.filled(run)), PLOTTED_JOBS_MAX + 1))
        is_cut |= len(outputs) > PLOTTED_JOBS_MAX
        for job, output in outputs[:PLOTTED_JOBS_MAX]:
            for keys, number in numbers_in(output):
                if (job, keys) not in values and len(values) == PLOTTED_SERIES_MAX:
                    is_cut = True
                else:
                    values.setdefault((job, keys), [None] * len(newest))[-at] = number
            await asyncio.sleep(0)
    return OutputSeries(
        runs=[PlottedRun(one.id, one.created_ms) for one in reversed(newest)],
        series=[Series(job=job, keys=keys, values=row) for (job, keys), row in values.items()],
        is_cut=is_cut,
    )


def _outputs(run: Run) -> Iterator[tuple[JobId, bytes]]:
    """Outputs that may hold numbers. A `foreach` instance is a different item in each run, and so is
    one of several calls of a function. The ID of a call changes with its arguments."""
    jobs = list(islice(run.jobs.values(), ROWS_PER_TURN_MAX))
    names = [group_of(job).removesuffix(CALLS) if has_key(job) else "" for job in jobs]
    counts = Counter(names)
    for job, name in zip(jobs, names, strict=True):
        head = job.output.lstrip()[:1]
        may_hold = is_encoded(job.output) or (head and head[0] in _NUMBER_OR_OBJECT)
        if job.state is JobState.COMPLETED and may_hold and (not name or counts[name] == 1):
            parent, _, place = job.id.rpartition(".")
            if not (place.isdigit() and parent in run.foreach):
                yield JobId(name) if name and name not in run.jobs else job.id, job.output


def numbers_in(output: bytes) -> Iterator[tuple[tuple[str, ...], float]]:
    """The finite numbers of a JSON number or object, each with the keys that lead to it."""
    try:
        # Unlike msgspec, `json` reads the NaN that Python jobs write.
        value = plain_of(output) if is_encoded(output) else json.loads(output)
    except (ValueError, RecursionError):
        return iter(())
    return _numbers(value, ())


def _numbers(value: object, keys: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], float]]:
    if isinstance(value, dict):
        if len(keys) < PLOTTED_DEPTH_MAX and "$blob" not in value:
            for key, inner in value.items():
                yield from _numbers(inner, (*keys, key.encode(errors="replace").decode()))
    elif isinstance(value, float):
        if math.isfinite(value):
            yield keys, value
    elif isinstance(value, int) and not isinstance(value, bool) and abs(value) <= _EXACT_MAX:
        yield keys, value


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/runs/{run}/results", Can.VIEW, list_results,
             "List a run's reports, tables and images", RunResults, ReadQuery),
    Endpoint("GET", "/api/v1/pipelines/{name}/series", Can.VIEW, get_series,
             "Get numeric outputs of a pipeline's recent runs", OutputSeries, SeriesQuery),
)  # fmt: skip
