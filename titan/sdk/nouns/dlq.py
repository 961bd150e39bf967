"""`client.dlq`: the jobs that have used up their retries, and replaying them."""

from __future__ import annotations

import builtins
import sys
from collections.abc import Sequence

from msgspec.structs import replace

from titan.api.jobs import JobView
from titan.api.mutations import DeadView, ListDead
from titan.api.operations import rerun_edit
from titan.api.rules import counted
from titan.api.states import JobState
from titan.common.moments import Moment, check_moments, timestamp_ms_of
from titan.errors import Conflict
from titan.limits import LIST_PAGE_MAX
from titan.sdk.names import JobName, Pick, RunName, job_and_run
from titan.sdk.nouns import M, Noun, verb


class Dlq(Noun[M]):
    """The operations of `titan dlq`."""

    @verb
    async def list(
        self,
        limit: int = 100,
        *,
        run: RunName = "",
        pipeline: str = "",
        since: Moment | None = None,
        until: Moment | None = None,
        error: str = "",
        text: str = "",
    ) -> builtins.list[DeadView]:
        """Returns jobs that have exhausted their retries, newest first.

        You can filter by run, run name, time of failure, or a substring of the reason. `text` matches
        the name of the run, pipeline or job.
        """
        check_moments(since=since, until=until)
        run = await self._session.existing_run(run, Pick.NEWEST)
        query = _query(run, pipeline=pipeline, since=since, error=error, text=text)
        return await self._letters(query, limit=limit, until_ms=timestamp_ms_of(until, "until"))

    async def _letters(
        self, query: ListDead, *, limit: int = sys.maxsize, until_ms: int
    ) -> builtins.list[DeadView]:
        found: list[DeadView] = []
        after = ""
        while len(found) < limit:
            size = LIST_PAGE_MAX if until_ms else min(LIST_PAGE_MAX, limit - len(found))
            page = await self._session.read(replace(query, limit=size, after=after), list[DeadView])
            found += [one for one in page if not until_ms or one.died_ms < until_ms]
            if len(page) < size:
                break
            after = f"{page[-1].run}/{page[-1].job}"
        return found[:limit]

    @verb
    async def get(
        self,
        run_or_job: RunName | JobName | None = None,
        job: JobName | None = None,
        *,
        run: RunName | None = None,
    ) -> JobView:
        """Returns a job in `run`, by default the newest run that has it. Raises `NotFound`."""
        job, run = job_and_run(run_or_job, job, run)
        run = await self._session.run_named(run, Pick.NEWEST)
        return await self._session.job(job, run)

    @verb
    async def replay(
        self,
        run_or_job: RunName | JobName | None = None,
        job: JobName | None = None,
        *,
        run: RunName | None = None,
    ) -> None:
        """Reruns a dead letter in its run, with the descendants that ended because of it."""
        job, run = job_and_run(run_or_job, job, run)
        run = await self._session.run_named(run, Pick.ONLY)
        found = await self._session.job(job, run)
        if found.state != JobState.DEAD:
            why = f"job '{found.id}' of run {found.run} is {found.state}, not a dead letter"
            raise Conflict(
                why, hint=f"titan rerun {found.run} --from {found.id}", reason="not_dead"
            )
        await self._client.runs.mutate(found.run, [rerun_edit(found.id)])

    @verb
    async def replay_all(
        self,
        *,
        run: RunName = "",
        pipeline: str = "",
        since: Moment | None = None,
        until: Moment | None = None,
        error: str = "",
        text: str = "",
        dry_run: bool = False,
    ) -> int:
        """Reruns all dead letters that match the filters and returns their count.

        Each run's dead letters are replayed together. Jobs that were rerun in the meantime are
        skipped, and so are those with a reason in `left_out`. `dry_run` only counts them.
        If a run refuses, the others are replayed, and `Conflict` (`not_replayed`) is raised.
        """
        check_moments(since=since, until=until)
        run = await self._session.existing_run(run, Pick.ONLY)
        query = _query(run, pipeline=pipeline, since=since, error=error, text=text)
        letters = await self._letters(query, until_ms=timestamp_ms_of(until, "until"))
        if dry_run:
            return sum(not one.left_out for one in letters)
        count, refusals = await self._replay(letters)
        if refusals:
            why = f"{counted(count, 'dead letter')} will run again, but not all: {refusals[0]}"
            raise Conflict(why, reason="not_replayed")
        return count

    async def _replay(self, letters: Sequence[DeadView]) -> tuple[int, Sequence[str]]:
        """Return how many are replayed, and the refusals. Those with `left_out` are passed over."""
        wanted = [(one.run, one.job) for one in letters if not one.left_out]
        return await self._session.operations.replay(wanted)


def _query(run: object, *, pipeline: str, since: Moment | None, error: str, text: str) -> ListDead:
    since_ms = timestamp_ms_of(since, "since")
    return ListDead(run=str(run), name=pipeline, since_ms=since_ms, reason=error, text=text)
