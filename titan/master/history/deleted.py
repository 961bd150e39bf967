"""Says what limits and people have deleted of the period that an answer is about; "" if nothing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from titan.api.activity import (
    GetActivity,
    GetPipelineHistory,
    GetTimeline,
    ListPipelineSummaries,
    SearchRuns,
)
from titan.api.base import Query
from titan.api.budgets import GetAgentRun, ListAgentRuns
from titan.api.calls import GetCall
from titan.api.cluster import ListOrders
from titan.api.filters import may_be_about
from titan.api.mutations import CountDead, ListDead
from titan.api.paging import page_size
from titan.api.repairs import PlanRepair
from titan.api.retention import HistoryCut
from titan.api.runs import ListRuns
from titan.api.schedules import GetScheduledRuns
from titan.api.states import RunState
from titan.fsm.cluster import audit
from titan.fsm.jobs.cuts import REMOVED, concerns
from titan.fsm.jobs.retention import ages_in
from titan.fsm.queries.repairs import search_of
from titan.fsm.state.model import State
from titan.ids import drawn_at_ms, is_run_id
from titan.limits import CALL_ID_SKEW_MS
from titan.spec.namespaces import namespace_of, plain, qualified

_NAMED_MAX: Final = 3
_DAY_MS: Final = 86_400_000
_FINISHED: Final = ("", RunState.COMPLETED, RunState.FAILED, RunState.CANCELLED)
PERIODS: Final = frozenset(
    (
        *(ListRuns, SearchRuns, GetPipelineHistory, GetTimeline, GetActivity),
        *(GetScheduledRuns, ListAgentRuns, GetAgentRun, ListOrders),
        *(PlanRepair, ListDead, CountDead, ListPipelineSummaries),
    )
)


def of_answer(state: State, namespace: str, query: Query, answer: Any) -> str:
    """For a query among `PERIODS`. A full page is about the time since its last row."""
    name, since_ms = "", 0
    match query:
        case ListOrders():
            is_full = len(answer) >= page_size(query)
            since_ms = answer[-1].at_ms if is_full else query.since_ms
            return _of_audit(state, namespace, query, since_ms=since_ms)
        case ListRuns() | SearchRuns() if query.state not in _FINISHED:
            return ""
        case ListRuns():
            is_full = len(answer) >= page_size(query)
            name, since_ms = query.name, answer[-1].created_ms if is_full else query.since_ms
        case SearchRuns():  # its total is about the whole period
            name, since_ms = query.name, query.since_ms
        case GetPipelineHistory():
            name, since_ms = query.name, start_of(answer.runs, asked=query.limit)
        case ListAgentRuns():
            since_ms = start_of(answer, asked=page_size(query))
        case GetTimeline() | GetActivity():
            since_ms = query.since_ms
        case GetAgentRun() if is_run_id(query.agent_run_id):  # a run goes with its sub-runs
            return ""
        case PlanRepair():
            repair, search = query.repair, search_of(query.repair)
            if repair.runs or repair.action == "cancel" or search.state not in _FINISHED:
                return ""
            name, since_ms = search.name, search.since_ms
        case ListDead() | CountDead() if query.run:
            return ""
        case ListDead() | CountDead():  # a letter would have left the queue with its files
            own = state.pipeline_retention.values()
            keep_ms = max([ages_in(state, namespace).keep_ms, *(one.keep_ms for one in own)])
            is_full = isinstance(query, ListDead) and len(answer) >= page_size(query)
            last_ms = answer[-1].died_ms if is_full else query.since_ms
            name, since_ms = query.name, max(last_ms, state.now_ms - keep_ms)
        case ListPipelineSummaries():
            saved = {plain(one) for one in state.pipelines if namespace_of(one) == namespace}
            if saved <= {one.name for one in answer if one.runs}:
                since_ms = start_of([run for one in answer for run in one.runs], asked=1)
        case GetScheduledRuns():
            schedule = state.schedules.get(qualified(namespace, query.name))
            if not (missing := [one.at_ms for one in answer if not one.run]):
                return ""
            name = plain(schedule.pipeline) if schedule else query.name
            since_ms = min(missing) - _DAY_MS  # a date can be run before its scheduled time
    return of_runs(state, namespace, name=name, since_ms=since_ms)


def start_of(newest: Sequence[Any], *, asked: int) -> int:
    """Since when the newest runs, of which so many were asked for, stand for all."""
    return min((one.created_ms for one in newest), default=0) if len(newest) >= asked else 0


def of_runs(state: State, namespace: str, *, name: str, since_ms: int) -> str:
    """Of the runs with this name, or all, that had not ended before then."""
    cuts = (cut.words for cut in _since(state, namespace, since_ms) if concerns(cut, name))
    return _said("history", [*cuts, *_if_removed(state, namespace, since_ms)])


def of_call(state: State, namespace: str, query: GetCall) -> str:
    """Name the limit that has deleted the runs of the time in a missing call's ID."""
    created_ms = query.created_ms or drawn_at_ms(query.run) - CALL_ID_SKEW_MS
    cuts = _since(state, namespace, created_ms) if created_ms > 0 else []
    return next((cut.words for cut in cuts if cut.runs), "")


def of_usage(state: State, namespaces: Iterable[str], *, since_ms: int) -> str:
    """`REMOVED` may be among the namespaces."""
    cuts = [
        f"in {'namespaces that no longer exist' if name == REMOVED else name}, {cut.words}"
        for name in namespaces
        for cut in _since(state, name, since_ms)
        if cut.runs
    ]
    return _said("report", cuts)


def _of_audit(state: State, namespace: str, query: ListOrders, *, since_ms: int) -> str:
    def is_wanted(kind: str) -> bool:
        return query.kind in ("", kind) and may_be_about(query.action, kind)

    cuts = [
        cut.words
        for cut in _since(state, namespace, since_ms)
        if cut.audit and is_wanted(cut.audit)
    ]
    keys = state.orders.get(qualified(namespace, "key"), ())
    if keys and audit.drops_keys(keys) and keys[0].at_ms >= since_ms and is_wanted("key"):
        cuts.append(f"only the newest {len(keys)} entries of kind key are kept")
    return _said("audit log", [*cuts, *_if_removed(state, namespace, since_ms)])


def _since(state: State, namespace: str, since_ms: int) -> list[HistoryCut]:
    return [cut for cut in state.history_cuts.get(namespace, ()) if cut.until_ms >= since_ms]


def _if_removed(state: State, namespace: str, since_ms: int) -> list[str]:
    at_ms = 0 if namespace in state.namespaces else state.deleted_namespaces.get(namespace, 0)
    return [f"the namespace {namespace} has been deleted"] * (at_ms >= max(1, since_ms))


def _said(what: str, cuts: list[str]) -> str:
    if len(cuts) > _NAMED_MAX:
        cuts[_NAMED_MAX:] = [f"{len(cuts) - _NAMED_MAX} more limits have deleted some"]
    return f"the {what} is incomplete: {'; '.join(cuts)}" if cuts else ""
