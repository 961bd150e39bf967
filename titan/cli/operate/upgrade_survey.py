"""Finds the tasks that an upgrade will hold, with queries that the previous release answers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from titan.api import old_records
from titan.api.calls import EarlierCalls, GetEarlierCalls
from titan.api.jobs import JobView, ListJobs
from titan.api.namespaces import ListNamespaces, NamespaceView
from titan.api.runs import ListRuns, RunView
from titan.api.states import SUSPENDED
from titan.cli import output
from titan.errors import NotFound
from titan.limits import LIST_PAGE_MAX, UPGRADE_SURVEY_READS_MAX
from titan.sdk.task.holding import has_old_records

if TYPE_CHECKING:
    from titan.sdk import AsyncClient
    from titan.sdk.cluster import Cluster

_RUNS_PER_READ: Final = 10  # Listing so many takes about as long as a small query.


@dataclass
class OldWork:
    """Each row names its namespace. `is_complete` is False if the cluster has too much to read it all."""

    tasks: list[dict[str, str]] = field(default_factory=list)
    is_complete: bool = True

    def warnings(self) -> Iterator[str]:
        """Say what the upgrade means for this work, and what to do."""
        if self.tasks:
            yield (
                f"this release cannot replay {output.counted(len(self.tasks), 'unfinished task')}, "
                "and holds such tasks. For each, " + old_records.ways_out("RUN --namespace NAME")
            )
        if not self.is_complete:
            yield (
                "the cluster has too much work to check all of it for old records; after the "
                "upgrade, `titan status` lists the held tasks"
            )


async def find_old_work(client: AsyncClient) -> OldWork:
    """Look through all namespaces."""
    survey = _Survey()
    for one in await client._session.read(ListNamespaces(), list[NamespaceView]):
        async with type(client)(client._session.transport.masters, namespace=one.name) as inside:
            await survey.add(inside._session, namespace=one.name)
    return survey.found


class _Survey:
    def __init__(self) -> None:
        self.found = OldWork()
        self._reads_left = UPGRADE_SURVEY_READS_MAX

    def _may_read(self, reads: int = 1) -> bool:
        self.found.is_complete &= self._reads_left > 0
        self._reads_left -= reads
        return self.found.is_complete

    async def add(self, cluster: Cluster, *, namespace: str) -> None:
        async for job in self._begun_jobs(cluster):
            with suppress(NotFound):  # Its run has been deleted meanwhile.
                if await _would_be_held(cluster, job):
                    self.found.tasks.append({"namespace": namespace, "run": job.run, "job": job.id})

    async def _begun_jobs(self, cluster: Cluster) -> AsyncIterator[JobView]:
        """Yield the unfinished jobs that have had an attempt. A run of queued calls is still PENDING."""
        async for run in self._live_runs(cluster):
            query = ListJobs(run=run.id, state="PENDING,RUNNING", limit=LIST_PAGE_MAX)
            while self._may_read():
                try:
                    page = await cluster.read(query, list[JobView])
                except NotFound:
                    break
                for job in page:
                    if job.attempts and self._may_read():
                        yield job
                if len(page) < LIST_PAGE_MAX:
                    break
                query = replace(query, after=page[-1].id)

    async def _live_runs(self, cluster: Cluster) -> AsyncIterator[RunView]:
        for state in "RUNNING", "WAITING", "FAILED":
            query = ListRuns(state=state, limit=LIST_PAGE_MAX)
            while self._may_read() and (page := await cluster.read(query, list[RunView])):
                for run in page:
                    if not run.over:
                        yield run
                self._may_read(len(page) // _RUNS_PER_READ)
                query = replace(query, before=page[-1].id)


async def _would_be_held(cluster: Cluster, job: JobView) -> bool:
    earlier = await cluster.read(GetEarlierCalls(run=job.run, job=job.id), EarlierCalls)
    was_suspended = any(attempt.cause == SUSPENDED for attempt in job.history[-1:])
    if earlier.has_futures and not (earlier.has_steps or was_suspended):
        return False  # Its next attempt would make its calls anew.
    return await has_old_records(cluster, earlier, run=job.run, job=job.id)
