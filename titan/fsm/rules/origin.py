"""Determines what started a run, and filters runs by origin and parameters. Only readers use this."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from titan.api.activity import SearchRuns
from titan.api.runs import NOT_DETACHED, ORIGINS, ListRuns
from titan.errors import UserError
from titan.fsm.state.model import Run
from titan.spec.dates import ranges_of
from titan.spec.labels import Wanted
from titan.spec.shown_values import has_parameter, read_parameter_filters


def origin_of(run: Run) -> tuple[str, str]:
    """Return one of `ORIGINS`, with the name of the schedule or trigger or the ID of the other run."""
    if run.is_detached:
        return "detached", ""
    if run.parent_run:
        return "parent", run.parent_run
    if run.rerun_of:
        return "rerun", run.rerun_of
    if run.schedule:
        return "backfill" if run.is_backfill else "schedule", run.schedule
    if run.trigger:
        return "trigger", run.trigger
    return ("task", run.caller_run) if run.caller_run else ("manual", "")


def wanted_parameters(filters: Iterable[str]) -> Wanted:
    """Parse a query's parameter filters. Raises `UserError`."""
    try:
        return read_parameter_filters(filters)
    except ValueError as why:
        raise UserError(f"param: {why}") from None


def with_parameters(runs: Iterable[Run], wanted: Wanted) -> Iterator[Run]:
    return (run for run in runs if all(has_parameter(run.parameters, *one) for one in wanted))


def started_as(runs: Iterable[Run], query: ListRuns | SearchRuns) -> Iterator[Run]:
    """Return the runs with the query's parameters, origin, owner, version and date. Raises `UserError`."""
    if query.parameters:
        runs = with_parameters(runs, wanted_parameters(query.parameters))
    if query.origin == NOT_DETACHED:
        runs = (run for run in runs if not run.is_detached)
    elif query.origin:
        kind, _, name = query.origin.partition(":")
        if (kind := kind.lower()) not in ORIGINS:
            raise UserError(f"unknown origin {kind[:50]!r}", hint=f"use {', '.join(ORIGINS)}")
        origins = ((run, *origin_of(run)) for run in runs)
        runs = (run for run, how, what in origins if how == kind and name in ("", what))
    if owner := query.owner.casefold():
        runs = (run for run in runs if owner in run.owner.casefold())
    if query.version:
        runs = (run for run in runs if run.pipeline_version == query.version)
    if query.date:
        try:
            ranges = ranges_of(query.date)
        except ValueError as why:
            raise UserError(f"date: {why}") from None
        runs = (run for run in runs if any(first <= run.date <= last for first, last in ranges))
    return iter(runs)
