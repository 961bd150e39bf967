"""Status of runs and jobs: listing them, waiting for their end, watching their changes."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from typing import Any, NamedTuple, TypeVar, cast

from titan.api import fanouts
from titan.api.filters import PAUSED, RUN_STATES, state_named
from titan.api.jobs import JobView, ListJobs, ResultView
from titan.api.runs import ListRuns, RunView
from titan.api.states import JobState
from titan.api.steps import ListSteps, StepView
from titan.api.waits import Wait
from titan.common.moments import Moment, timestamp_ms_of
from titan.errors import TimedOut, Unavailable, UserError
from titan.ids import JobId, RunId, is_run_id
from titan.limits import LIST_PAGE_MAX
from titan.sdk.caller import dates_of
from titan.sdk.hints import log_hint
from titan.sdk.listing import is_within
from titan.sdk.names import Pick, resolve_run
from titan.sdk.session import ClientCore
from titan.sdk.transport import omissions
from titan.spec.dates import Day
from titan.spec.durations import Duration, seconds_of
from titan.spec.labels import has_labels, read_filters
from titan.spec.model import Scalar
from titan.spec.shown_values import as_text
from titan.spec.version_gates import Since
from titan.wire.messages import WatchRun

T = TypeVar("T")


class RunChange(NamedTuple):
    """A run's current state and the jobs that changed. The first update has all jobs."""

    run: RunView
    jobs: tuple[JobView, ...]


class ViewsApi(ClientCore):
    """What a client may ask about runs. Arguments named `run` take a run id or a handle."""

    async def get_run(self, run: object) -> RunView:
        """Returns a run. Raises `NotFound`."""
        return await self._cluster.run(str(run))

    async def get_job(self, job_id: str, run: object | None = None) -> JobView:
        """Returns a job in `run`, by default the newest run that has it. Raises `NotFound`.

        Titan v1's `DAG-` prefix is ignored unless it is part of the job's id.
        """
        return await self._cluster.job(job_id, "" if run is None else str(run))

    async def get_job_status(self, job_id: object, run: object | None = None) -> str:
        """Returns the state of a job, such as "COMPLETED", or of a run if given a run id."""
        text = str(job_id)
        if is_run_id(text):
            return (await self.get_run(text)).state
        return (await self.get_job(text, run)).state

    async def list_runs(
        self,
        limit: int = 100,
        *,
        name: str = "",
        state: str = "",
        agent_run_id: str = "",
        labels: Mapping[str, str | None] | Iterable[str] = (),
        parameters: Mapping[str, Scalar] | Iterable[str] = (),
        origin: str = "",
        owner: str = "",
        version: int = 0,
        since: Moment | None = None,
        until: Moment | None = None,
        dates: Day | Iterable[Day] | None = None,
    ) -> list[RunView]:
        """Returns runs, newest first.

        Runs must match all `labels`: `{"team": "data"}`, where None matches any value, or
        `["team=data", "nightly"]`. `parameters` works the same way. `origin` is "manual", "schedule",
        "backfill", "trigger", "parent", "task", "rerun", "detached" or "not-detached", optionally with
        a name, as in "schedule:nightly".
        `owner` matches by substring, and `version` is that of the saved pipeline.
        `since` and `until` bound the time of submission. `state="paused"` selects the unfinished
        runs that a pause holds, whatever their state. `dates` are those that the runs are for, such as
        `"2026-12-01..2026-12-07"`.

        Long parameter values are shortened; `get_run` returns them in full. It logs a warning if runs
        of the period have been deleted. Raises `UserError` for an invalid filter, and `Unavailable` if
        the master is too old to apply one.
        """
        wanted, given = label_filters(labels), label_filters(parameters)
        since_ms, until_ms = timestamp_ms_of(since, "since"), timestamp_ms_of(until, "until")
        state = state_named(state, RUN_STATES)
        only_paused = state == PAUSED  # filtered here, because released masters cannot
        days = "" if dates is None else dates_of(dates)
        if dates is not None:
            await self._need_version(Since.RUN_DATES, what="a filter by date")
            limit = limit if days else 0
        found: list[RunView] = []
        before, asked_state, drops_rows = "", "" if only_paused else state, only_paused
        with omissions.said_once(with_deleted=not only_paused):
            while len(found) < limit:
                size = LIST_PAGE_MAX if drops_rows else min(LIST_PAGE_MAX, limit - len(found))
                query = ListRuns(
                    limit=size,
                    before=before,
                    name=name,
                    state=asked_state,
                    agent_run_id=agent_run_id,
                    labels=wanted,
                    parameters=given,
                    origin=origin,
                    owner=owner,
                    version=version,
                    date=days,
                    since_ms=since_ms,
                    until_ms=until_ms,
                )
                page = await self._read(query, list[RunView])
                _check_filtered(page, wanted)
                if page and not page[0].origin and (given or origin or owner or version):
                    raise Unavailable(
                        "the master is too old to filter runs by parameters or origin",
                        hint="finish upgrading the masters",
                    )
                kept = [one for one in page if one.pause and not one.over] if only_paused else page
                if since_ms or until_ms:
                    kept = [one for one in kept if is_within(one.created_ms, since_ms, until_ms)]
                found += kept
                drops_rows |= len(kept) < len(page)
                if len(page) < size or page[-1].created_ms < since_ms:
                    break
                if (
                    only_paused and page[-1].archived
                ):  # this master can, and spares it the whole history
                    asked_state = PAUSED
                before = page[-1].id
        return found[:limit]

    async def list_jobs(self, run: object, *, state: str = "") -> list[JobView]:
        """Returns the run's jobs in submission order."""
        found: list[JobView] = []
        state = state_named(state, JobState)
        while True:
            after = found[-1].id if found else ""
            query = ListJobs(run=RunId(str(run)), limit=LIST_PAGE_MAX, after=after, state=state)
            page = await self._read(query, list[JobView])
            found += page
            if len(page) < LIST_PAGE_MAX:
                return found

    async def _list_jobs(
        self, run: object, *, state: str = "", items_of: str = "", item: str = ""
    ) -> list[JobView]:
        """Returns the run's jobs in submission order.

        `items_of` selects the items of a foreach job or mapped function, and `item` those whose name
        contains it. Failures then come first. `state="failed"` includes the DEAD jobs, which have used
        up their retries.
        """
        state = state_named(state, JobState)
        if not items_of and not item and state != "FAILED":
            return await self.list_jobs(run, state=state)
        found = await self.list_jobs(run)
        if items_of or item:
            found = list(fanouts.items_of(found, group=items_of, text=item))
        wanted = (state, "DEAD") if state == "FAILED" else (state,)
        return [job for job in found if not state or job.state in wanted]

    async def _run_that_exists(self, run: Any, pick: Pick) -> Any:
        """As `_run_named`, for a filter that would match nothing. Raises `NotFound`."""
        return run and (await self.get_run(await self._run_named(run, pick))).id

    async def _run_named(self, run: Any, pick: Pick) -> Any:
        """A run that is given as the commands take it, as the flat methods take it."""
        if isinstance(run, RunView):
            return run.id
        return await resolve_run(self, run, pick=pick) if isinstance(run, str) else run

    async def _iterating_named(
        self, run: Any, pick: Pick, begin: Callable[[Any], AsyncIterator[T]]
    ) -> AsyncIterator[T]:
        """`_run_named` for a method that is not awaited."""
        items = cast("AsyncGenerator[T]", begin(await self._run_named(run, pick)))
        async with aclosing(items):
            async for item in items:
                yield item

    @asynccontextmanager
    async def _entering_named(
        self, run: Any, pick: Pick, begin: Callable[[Any], AbstractAsyncContextManager[T]]
    ) -> AsyncIterator[T]:
        """The same for a block."""
        async with begin(await self._run_named(run, pick)) as entered:
            yield entered

    async def job_steps(self, job_id: object, run: object | None = None) -> list[StepView]:
        """Returns a job's recorded steps in completion order."""
        job = await self.get_job(str(job_id), run)
        found: list[StepView] = []
        while True:
            after = found[-1].key if found else ""
            query = ListSteps(run=job.run, job=job.id, limit=LIST_PAGE_MAX, after=after)
            page = await self._read(query, list[StepView])
            found += page
            if len(page) < LIST_PAGE_MAX:
                return found

    async def watch_run(self, run: object, *, jobs: bool = True) -> AsyncIterator[RunChange]:
        """Yields the run and its jobs, then every change until the run finishes. Survives failovers."""
        async with aclosing(self._watch_run(run, jobs=jobs)) as updates:
            async for change, _ in updates:
                yield change

    async def _watch_run(
        self,
        run: object,
        *,
        jobs: bool,
        only: tuple[JobId, ...] | None = None,
        finished: bool = False,
    ) -> AsyncGenerator[tuple[RunChange, list[ResultView]], None]:
        """The same, with the results of all `finished` jobs if the master tells."""
        request = WatchRun(run=RunId(str(run)), jobs=jobs, only=only, finished=finished)
        async with aclosing(self._cluster.changes(request)) as changes:
            async for view, fresh, results in changes:
                yield RunChange(view, fresh), results

    async def wait(self, run: object, timeout: Duration | None = None) -> str:
        """Waits for the run to finish and returns its state.

        Raises `TimedOut` after `timeout` seconds; the run continues.
        """
        timeout = seconds_of(timeout)
        try:
            waiting = await self._waits.begin(Wait(run=RunId(str(run))), timeout)
            updates = self._watch_run(run, jobs=False, only=())
            async with waiting.lending(), aclosing(updates):
                async for change, _ in updates:
                    if change.run.over:
                        log_hint(change.run)
                        return change.run.state
                    waiting.has_looked()
                return (await self.get_run(run)).state
        except TimeoutError:
            raise TimedOut(f"run {run} has not finished after {timeout} s; it continues") from None


def label_filters(labels: Mapping[str, Scalar] | Iterable[str]) -> tuple[str, ...]:
    """Filters by labels or parameters, as they travel."""
    if isinstance(labels, Mapping):
        given = labels.items()
        return tuple(key if value is None else f"{key}={as_text(value)}" for key, value in given)
    return (labels,) if isinstance(labels, str) else tuple(labels)


def _check_filtered(runs: Sequence[RunView], filters: tuple[str, ...]) -> None:
    """A master that does not know labels passes them over, and answers all runs."""
    if filters and runs:
        try:
            wanted = read_filters(filters)
        except ValueError as error:
            raise UserError(str(error)) from None
        if not all(has_labels(run.labels, wanted) for run in runs):
            raise Unavailable(
                "the master is too old to filter runs by labels",
                hint="finish upgrading the masters",
            )
