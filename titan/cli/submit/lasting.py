"""Saves the artifacts of a temporary cluster before it ends."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from titan.cli import output
from titan.cli.submit.left_files import jobs_with_files_on_worker
from titan.errors import NotFound
from titan.files.lasting_folders import lasting_folder

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient


async def save_artifacts(client: AsyncClient) -> None:
    """Download the declared artifacts and the files of calls of every run, and say where they are."""
    from titan.api.jobs import GetJobSpec
    from titan.ids import JobId
    from titan.limits import LIST_PAGE_MAX
    from titan.spec.model import JobSpec
    from titan.wire.attempt_details import LEFT_FILES

    for run in await client.runs.list(LIST_PAGE_MAX):
        folder, written = lasting_folder("artifacts") / run.id, list[Path]()
        for job in dict.fromkeys(one.job for one in await client.runs.artifacts(run.id)):
            spec = await client._session.read(GetJobSpec(run=run.id, job=JobId(job)), JobSpec)
            if spec.artifacts_out or (spec.call and spec.call.keeps_files):
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)
                written += await client.artifacts.download(run.id, job, to=folder / job)
        async for view in jobs_with_files_on_worker(client, run.id):
            if LEFT_FILES not in view.history[-1].finding:  # `titan run` has saved those
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)
                try:
                    written += await client._session.artifacts.download_left_files(
                        view, folder / view.id
                    )
                except NotFound as error:
                    output.say(f"warning: {error}", err=True)
        if written:
            output.say(
                f"the temporary cluster ends, so its artifacts are now in {folder}", err=True
            )


async def save_published(client: AsyncClient) -> None:
    """Download the artifacts that were published under keys, and say where they are."""
    from titan.sdk.artifacts import UPLOADS

    for one in await client.artifacts.list():
        if not one.key.startswith(UPLOADS):  # the program has those files already
            folder = lasting_folder("artifacts") / "published" / one.digest[:16]
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            file = await client._session.artifacts.get(one.key, folder)
            output.say(f"the temporary cluster ends, so {one.key!r} is now in {file}", err=True)
