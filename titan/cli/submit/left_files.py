"""Downloading a run's artifacts together with the large files that its jobs left on a worker."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from titan.cli import output
from titan.errors import NotFound

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


async def download_run(
    client: AsyncClient, run: str, *, to: Path, together: bool = False
) -> list[Path]:
    """Returns the paths written. Files that have expired are an error only if there are no others."""
    from titan.api.jobs import JobView, ListJobs
    from titan.ids import RunId
    from titan.sdk.left_files import has_files_on_worker

    written = await client.download_artifacts(run, to=to, together=together)
    after = ""
    while page := await client._read(ListJobs(run=RunId(run), after=after), list[JobView]):
        after = page[-1].id
        for job in filter(has_files_on_worker, page):
            try:
                written += await client._download_left_files(job, to if together else to / job.id)
            except NotFound as error:
                if not written:
                    raise
                output.say(f"warning: {error}", err=True)
    return written
