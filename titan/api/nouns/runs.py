"""`client.runs`: listing runs, and reading their graphs and history."""

from __future__ import annotations

__lazy_modules__ = ["titan.api.blockers", "titan.api.mutations", "titan.api.pauses"]

import builtins
from collections.abc import Iterable, Mapping

from titan.api.blockers import DeadlockView, ListDeadlocks
from titan.api.filters import RUN_STATES, state_named
from titan.api.mutations import ListRevisions, RevisionView
from titan.api.operations.arguments import dates_of, label_filters
from titan.api.operations.declarations import Lookup
from titan.api.operations.names import Pick, RunName
from titan.api.operations.verbs import M, Noun, verb
from titan.api.pauses import ListPauses, PauseView
from titan.api.runs import ListRuns, RunView
from titan.common.moments import Moment, timestamp_ms_of
from titan.spec.dates import Day
from titan.spec.model import Scalar


class Runs(Noun[M]):
    """The verbs of `client.runs` that only read."""

    @Lookup(
        "GET /runs",
        fields={"pipeline": "name", "labels": "label", "parameters": "param", "dates": "date"},
        flags={
            "pipeline": "--pipeline NAME",
            "agent_run_id": "",
            "labels": "--label KEY[=VALUE]",
            "parameters": "--param NAME[=VALUE]",
            "origin": "--origin KIND[:NAME]",
            "owner": "--owner TEXT",
            "dates": "--dates DATES",
        },
        page=100,
        cursor="before",
    )
    async def list(
        self,
        limit: int = 100,
        *,
        pipeline: str = "",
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
    ) -> builtins.list[RunView]:
        """List runs, newest first.

        - `state`: only runs in this state. `paused` selects the unfinished runs that a pause holds.
        - `agent_run_id`: only the stages of this agent run.
        - `labels`: only runs with this label, as KEY or KEY=VALUE. All must match.
        - `parameters`: only runs with this parameter, as NAME or NAME=VALUE. All must match.
        - `origin`: how the runs began: manual, schedule, backfill, trigger, parent, task, rerun, detached
          or not-detached, optionally with a name, as in schedule:nightly.
        - `owner`: only runs whose owner's name contains this text.
        - `version`: only runs of this version of the saved pipeline.
        - `since`: only runs submitted from this time on, such as 2h, 7d or 2026-12-01.
        - `until`: only runs submitted before this time.
        - `dates`: only runs for these dates, such as 2026-12-01..2026-12-07.

        In Python, `labels` and `parameters` may be mappings, in which None matches any value.

        Returns long parameter values shortened; `runs.get` has them in full. It logs a warning if runs of
        the period have been deleted. Raises `UserError` for an invalid filter.
        """
        days = "" if dates is None else dates_of(dates)
        query = ListRuns(
            name=pipeline,
            state=state_named(state, RUN_STATES),
            agent_run_id=agent_run_id,
            labels=label_filters(labels),
            parameters=label_filters(parameters),
            origin=origin,
            owner=owner,
            version=version,
            date=days,
            since_ms=timestamp_ms_of(since, "since"),
            until_ms=timestamp_ms_of(until, "until"),
        )
        if dates is not None and not days:
            return []
        return await self._session.select(query, RunView, limit=limit)

    @Lookup("GET /runs/{run}")
    async def get(self, run: RunName) -> RunView:
        """Get a run.

        Raises `NotFound`.
        """
        return await self._session.run(await self._session.run_id(run, Pick.NEWEST))

    @Lookup("GET /pauses")
    async def pauses(self) -> builtins.list[PauseView]:
        """List the active pauses, oldest first."""
        return await self._session.read(ListPauses(), list[PauseView])

    @Lookup("GET /deadlocks")
    async def deadlocks(self) -> builtins.list[DeadlockView]:
        """List the cycles of jobs and runs that wait for each other.

        The leader breaks a deadlock after a few seconds, unless a timeout may end it.
        """
        return await self._session.read(ListDeadlocks(), list[DeadlockView])

    @verb
    async def revisions(self, run: RunName) -> builtins.list[RevisionView]:
        """List a run's edits, newest first."""
        query = ListRevisions(run=await self._session.run_id(run, Pick.NEWEST))
        return await self._session.read(query, list[RevisionView])
