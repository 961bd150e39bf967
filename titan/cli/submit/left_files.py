"""Downloading a run's artifacts together with the files that its jobs left on a worker."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

from titan.cli import output
from titan.errors import AccessDenied, NotFound

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.sdk import AsyncClient


async def download_run(
    client: AsyncClient, run: str, *, to: Path, together: bool = False
) -> list[Path]:
    """Returns the paths written. Expired or private files are an error only if there are no others."""
    written = await client._session.artifacts.download(run, to=to, together=together)
    async for job in jobs_with_files_on_worker(client, run):
        try:
            written += await client._session.artifacts.download_left_files(
                job, to if together else to / job.id
            )
        except (AccessDenied, NotFound) as error:
            if not written:
                raise
            output.say(f"warning: {error}", err=True)
    return written


async def jobs_with_files_on_worker(client: AsyncClient, run: str) -> AsyncIterator[JobView]:
    """The files may have expired."""
    from titan.api.jobs import JobView, ListJobs
    from titan.ids import RunId
    from titan.sdk.left_files import has_files_on_worker

    after = ""
    while page := await client._session.read(ListJobs(run=RunId(run), after=after), list[JobView]):
        after = page[-1].id
        for job in filter(has_files_on_worker, page):
            yield job
