"""Questions across runs over HTTP: search, what goes on, timeline, history of a pipeline."""

from __future__ import annotations

import asyncio
import functools
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from typing import Annotated, Any, Final

import msgspec

from titan.api.activity import (
    Activity,
    Decisions,
    DetachedTask,
    GetActivity,
    GetDecisions,
    GetPipelineHistory,
    GetTimeline,
    ListDetachedTasks,
    ListPipelineSummaries,
    PipelineHistory,
    PipelineSummary,
    RunsFound,
    SearchJobs,
    SearchRuns,
    Timeline,
    TimelineFiring,
    TimelineRow,
)
from titan.api.attention import Attention, GetAttention
from titan.api.filters import RUN_STATES, state_named
from titan.api.jobs import JobView
from titan.api.rules import Can
from titan.api.schedules import ListSchedules, ScheduleView
from titan.api.upcoming import fires_after_ms
from titan.fsm.activity.history import pipeline_history
from titan.limits import (
    FINISHED_KEEP_MS,
    GRID_RUNS_MAX,
    LIST_PAGE_MAX,
    TIMELINE_ROWS_MAX,
    TIMELINE_SCHEDULES_MAX,
    TIMELINE_STEPS,
)
from titan.master.history.deleted import start_of
from titan.master.http.api import Api
from titan.master.http.derived import reads
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery
from titan.master.process.slices import next_turn
from titan.spec.cron import shared_calendar


class SearchQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Run filters. All must match; `word`, `label`, `param` and `tag` may be repeated.

    `word` matches a label key, a parameter value, or a substring of the name, the agent run or
    (with at least 6 characters) the id. `name` matches exactly and `owner` by substring. `since_ms`
    and `until_ms` bound the submission time.
    """

    word: tuple[str, ...] = ()
    name: str = ""
    state: str = ""
    owner: str = ""
    label: tuple[str, ...] = ()
    param: tuple[str, ...] = ()
    tag: tuple[str, ...] = ()
    origin: str = ""
    version: int = 0
    date: str = ""
    since_ms: int = 0
    until_ms: int = 0
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0
    limit: int = 100
    consistent: bool = False


class JobSearchQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`word` matches a substring of the job id. Searches `run` and each pipeline's latest run."""

    word: str = ""
    run: str = ""
    consistent: bool = False


class ActivityQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`since_ms` excludes failed runs that finished earlier."""

    since_ms: int = 0
    consistent: bool = False


class AttentionQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`only` selects a namespace and may be repeated. The default is all that the caller may view."""

    only: tuple[str, ...] = ()


class TimelineQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The time window to look back. The timeline also extends a quarter of it into the future."""

    back_ms: Annotated[int, msgspec.Meta(ge=60_000, le=FINISHED_KEEP_MS)] = 86_400_000
    consistent: bool = False


class LastRunsQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The number of recent runs to return. With `fold`, each fan-out is one row."""

    limit: int = 25
    fold: bool = False
    consistent: bool = False


async def search_runs(api: Api, call: Call) -> RunsFound:
    """Newest first, with how many there are."""
    query: SearchQuery = call.query
    found: RunsFound = await api.history.answer(
        SearchRuns(
            words=query.word,
            name=query.name,
            state=state_named(query.state, RUN_STATES),
            owner=query.owner,
            labels=query.label,
            parameters=query.param,
            tags=query.tag,
            origin=query.origin,
            version=query.version,
            date=query.date,
            since_ms=query.since_ms,
            until_ms=query.until_ms,
            offset=query.offset,
            limit=query.limit,
        )
    )
    return found


async def get_attention(api: Api, call: Call) -> Attention:
    """The leader is asked, so there is no answer while nobody leads."""
    return await api.read_at_leader(GetAttention(namespaces=call.query.only), Attention)


def _shared(serve: Callable[[Api, Call], Awaitable[Any]]) -> Callable[[Api, Call], Awaitable[Any]]:
    """Let the dashboards that poll an overview share its answers, unless a request is `consistent`."""

    @functools.wraps(serve)
    async def serve_shared(api: Api, call: Call) -> Any:
        if call.query.consistent:
            return await serve(api, call)
        return await api.shared((serve, call.query), lambda: serve(api, call))

    return serve_shared


@_shared
async def get_activity(api: Api, call: Call) -> Activity:
    """Return the live runs and the recent failures."""
    found: Activity = await api.history.answer(GetActivity(since_ms=call.query.since_ms))
    return found


async def get_decisions(api: Api, _call: Call) -> Decisions:
    """Gates and budgets, oldest first."""
    found: Decisions = await api.history.answer(GetDecisions())
    return found


async def get_pipeline_history(api: Api, call: Call) -> PipelineHistory:
    """Of all runs of that name, also when no such pipeline is saved."""
    query = GetPipelineHistory(name=call.path["name"], limit=call.query.limit)
    if not call.query.fold:
        found: PipelineHistory = await api.history.answer(query)
        api.history.note_columns(asked=query.limit, total=found.total)
        return found
    runs, total = await api.history.runs(SearchRuns(name=query.name), limit=GRID_RUNS_MAX)
    api.history.note_columns(asked=query.limit, total=total)
    found = pipeline_history(runs, limit=query.limit)
    api.history.note_period(query.name, since_ms=start_of(found.runs, asked=query.limit))
    jobs, is_cut = await api.folds.rows(runs[: len(found.runs)][::-1], fill=api.history.for_grid)
    return msgspec.structs.replace(found, total=total, jobs=jobs, is_cut=is_cut)


@_shared
async def list_pipeline_summaries(api: Api, _call: Call) -> Page[PipelineSummary]:
    """The one that ran last comes first."""
    return Page(await api.history.answer(ListPipelineSummaries()))


@_shared
async def list_detached_tasks(api: Api, _call: Call) -> Page[DetachedTask]:
    """Count the calls that are not archived yet. The task that was called last comes first."""
    return Page(await api.history.answer(ListDetachedTasks()))


@_shared
async def get_timeline(api: Api, call: Call) -> Timeline:
    """Past and live runs as bars, and the coming firings of schedules."""
    now_ms, back_ms = time.time_ns() // 1_000_000, call.query.back_ms
    step_ms = back_ms // TIMELINE_STEPS
    past = await api.history.answer(GetTimeline(since_ms=now_ms - back_ms, step_ms=step_ms))
    schedules, after = api.page(ListSchedules(limit=LIST_PAGE_MAX))
    while after is not None:
        await next_turn()
        more, after = api.page(ListSchedules(limit=LIST_PAGE_MAX, after=after))
        schedules += more
    ahead = range(now_ms, now_ms + back_ms // 4, step_ms)
    return await asyncio.to_thread(with_firings, past, schedules=schedules, ahead=ahead)


def with_firings(past: Timeline, *, schedules: list[ScheduleView], ahead: range) -> Timeline:
    """The timeline with what fires within `ahead`: of a schedule at most once in each of its steps."""
    due = [(first, one) for one in schedules if (first := next(_firings(one, ahead), None))]
    rows = {row.name: row for row in past.rows}
    firings: dict[str, list[TimelineFiring]] = defaultdict(list)
    is_cut = past.is_cut or len(due) > TIMELINE_SCHEDULES_MAX
    for _, one in sorted(due, key=lambda pair: pair[0].at_ms)[:TIMELINE_SCHEDULES_MAX]:
        if one.pipeline in rows or len(rows) < TIMELINE_ROWS_MAX:
            rows.setdefault(one.pipeline, TimelineRow(name=one.pipeline))
            firings[one.pipeline] += _firings(one, ahead)
        else:
            is_cut = True
    whole = [msgspec.structs.replace(rows[name], firings=firings[name]) for name in sorted(rows)]
    return Timeline(rows=whole, is_cut=is_cut)


def _firings(schedule: ScheduleView, ahead: range) -> Iterator[TimelineFiring]:
    if schedule.is_paused:
        return
    try:
        calendar = shared_calendar(schedule.spec.cron, timezone=schedule.spec.timezone)
    except ValueError:  # a zone that this master does not know
        return
    at_ms = calendar.next_from(fires_after_ms(schedule, now_ms=ahead.start))
    while at_ms is not None and at_ms < ahead.stop:
        yield TimelineFiring(at_ms, schedule.name)
        at_ms = calendar.next_after(at_ms + ahead.step - 1)


_ACTIVITY: Final = "/api/v1/activity"
ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/search/runs", Can.VIEW, search_runs, "Find runs", RunsFound,
             SearchQuery),
    reads("/api/v1/search/jobs", SearchJobs, "Find jobs", Page[JobView], JobSearchQuery),
    Endpoint("GET", _ACTIVITY, Can.VIEW, get_activity, "Get active and failed runs", Activity,
             ActivityQuery),
    Endpoint("GET", "/api/v1/attention", Can.VIEW, get_attention, "List items that need attention",
             Attention, AttentionQuery),
    Endpoint("GET", f"{_ACTIVITY}/decisions", Can.VIEW, get_decisions, "List pending gates and budgets",
             Decisions, ReadQuery),
    Endpoint("GET", f"{_ACTIVITY}/timeline", Can.VIEW, get_timeline, "Get the run timeline", Timeline,
             TimelineQuery),
    Endpoint("GET", f"{_ACTIVITY}/pipelines", Can.VIEW, list_pipeline_summaries,
             "List pipelines with their recent runs", Page[PipelineSummary], ReadQuery),
    Endpoint("GET", f"{_ACTIVITY}/detached", Can.VIEW, list_detached_tasks,
             "Count detached calls by task and run state", Page[DetachedTask], ReadQuery),
    Endpoint("GET", "/api/v1/pipelines/{name}/history", Can.VIEW, get_pipeline_history,
             "Get job states of a pipeline's recent runs", PipelineHistory, LastRunsQuery),
)  # fmt: skip
