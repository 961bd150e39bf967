"""`client.runs`: listing runs, waiting for them, and reading their graphs and results."""

from __future__ import annotations

__lazy_modules__ = ["titan.sched.explain_types", "titan.sdk.logs"]

import asyncio
import builtins
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final

from titan.api.jobs import JobView, ListJobs, newest_attempt
from titan.api.mutations import GetGraph, GraphView, VertexView
from titan.api.nouns import runs
from titan.api.operations.arguments import several
from titan.api.operations.names import Pick, RunName, Target, resolve
from titan.api.operations.verbs import M, verb
from titan.common.moments import Moment, check_moments, timestamp_ms_of
from titan.errors import NotFound, UserError
from titan.ids import RunId
from titan.limits import LIST_PAGE_MAX, WHY_RUN_JOBS_MAX
from titan.sched.explain_types import Why
from titan.sdk.logs import LogLine, _Wanted, lines_of, refuse_expired
from titan.sdk.nouns import streams
from titan.sdk.nouns.run_changes import RunChanges
from titan.sdk.nouns.run_submissions import RunSubmissions
from titan.sdk.views import RunChange
from titan.spec.durations import Duration, seconds_of

if TYPE_CHECKING:
    from titan.sdk.artifacts import JobFile
    from titan.sdk.mutations import Graph

_SEARCHED_AT_ONCE: Final = 16


class Runs(RunSubmissions[M], RunChanges[M], runs.Runs[M]):
    """The operations of `titan runs`."""

    @verb
    async def wait(self, run: RunName, timeout: Duration | None = None) -> str:
        """Waits for the run to finish and returns its state.

        Raises `TimedOut` after `timeout` seconds; the run continues.
        """
        run = await self._session.run_named(run, Pick.NEWEST)
        return await self._session.wait_run(str(run), seconds_of(timeout))

    @streams
    async def watch(self, run: RunName, *, jobs: bool = True) -> AsyncGenerator[RunChange, None]:
        """Yields the run and its jobs, then every change until the run finishes. Survives failovers."""
        run = await self._session.run_named(run, Pick.NEWEST)
        async with aclosing(self._session.watch_run(run, jobs=jobs)) as updates:
            async for change, _ in updates:
                yield change

    @verb
    async def why(self, run: RunName) -> builtins.list[Why]:
        """Explains the jobs that failed a run or hold it up, without those that only follow them.

        Returns a few at most, one for each state and reason.
        """
        run = await self._session.run_named(run, Pick.NEWEST)
        found: dict[str, JobView] = {}
        for state in ("DEAD", "FAILED", "WAITING", "PENDING", "RUNNING", "CANCELLED"):
            if state != "CANCELLED" or not found:
                query = ListJobs(run=RunId(str(run)), limit=LIST_PAGE_MAX, state=state)
                found |= {job.id: job for job in await self._session.read(query, list[JobView])}
        causes: dict[tuple[str, str], JobView] = {}
        for job in found.values():
            if job.attempts or job.state == "WAITING" or found.keys().isdisjoint(job.parents):
                causes.setdefault((job.state, job.reason), job)
        return [
            await self._client.jobs.why(job.id, run=job.run)
            for job in [*causes.values()][:WHY_RUN_JOBS_MAX]
        ]

    @verb
    async def graph(self, run: RunName, revision: int = 0) -> Graph:
        """Returns a run's DAG, now or at an earlier revision. Raises `NotFound`."""
        from titan.sdk.mutations import Graph

        run = await self._session.run_named(run, Pick.NEWEST)
        found: list[VertexView] = []
        while True:
            query = GetGraph(
                run=RunId(str(run)),
                at=revision,
                limit=LIST_PAGE_MAX,
                after=found[-1].id if found else "",
            )
            page = await self._session.read(query, GraphView)
            revision = page.revision  # the pages after belong to the first
            found += page.jobs
            if len(page.jobs) < LIST_PAGE_MAX:
                return Graph(revision, tuple(found))

    @verb
    async def results(
        self,
        run: RunName,
        nodes: Sequence[Any],
        timeout: Duration | None = None,
        *,
        skip_transient: bool = False,
    ) -> dict[str, Any]:
        """Waits for several nodes or jobs and returns their results by job id. See `jobs.result`.

        `skip_transient` leaves out transient results instead of raising `TransientResult`.
        """
        run = await self._session.run_named(run, Pick.NEWEST)
        timeout = seconds_of(timeout)
        nodes = several(nodes) if isinstance(nodes, str) else nodes
        if skip_transient and not nodes:  # from the handle of a run that was submitted without any
            nodes = await self._session.calls.declared(str(run))
        if skip_transient and not nodes:
            raise UserError(
                f"run {run} has no calls that are known here", hint="use result(JOB_ID)"
            )
        found = await self._session.results.values(
            str(run), nodes, timeout=timeout, skips_transient=skip_transient
        )
        await self._session.results.warn_of_upstream(str(run), nodes)
        return found

    @verb
    async def artifacts(self, run: RunName) -> builtins.list[JobFile]:
        """Returns the artifacts of all jobs in a run. Raises `NotFound`."""
        run = await self._session.run_named(run, Pick.NEWEST)
        return await self._session.artifacts.listed(RunId(str(run)), "")

    @verb
    async def search_logs(
        self,
        run_or_job: str,
        text: str = "",
        *,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[LogLine]:
        """Finds lines that contain `text` in the latest logs of a run or of one job, in job order.

        Logs that were lost with their workers are skipped. Raises `NotFound` if they have expired.
        """
        check_moments(since=since, until=until)
        run, one = await resolve(self._session, Target.parse(str(run_or_job)), may_be_run=True)
        jobs = [await self._session.job(one, run or None)] if one else await self._session.jobs(run)
        refuse_expired(await self.get(jobs[0].run))
        wanted = _Wanted(text, timestamp_ms_of(since, "since"), timestamp_ms_of(until, "until"))
        found: list[LogLine] = []
        for at in range(0, len(jobs), _SEARCHED_AT_ONCE):
            part = jobs[at : at + _SEARCHED_AT_ONCE]
            texts = await asyncio.gather(
                *(self._session.logs.text(job, newest_attempt(job), wanted) for job in part),
                return_exceptions=True,
            )
            for job, answer in zip(part, texts, strict=True):
                if isinstance(answer, str):
                    found += [LogLine(str(job.id), line) for line in lines_of(answer)]
                elif not isinstance(answer, NotFound):
                    raise answer
        return found
