"""The files that the calls of an open run have written: the warning about them, and their download."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from typing import TYPE_CHECKING

from titan.api.jobs import ResultView
from titan.errors import Conflict, NotFound
from titan.files.fast_digests import is_fast_digest
from titan.files.fileset import digest_of
from titan.ids import RunId
from titan.sdk.artifacts import _Download
from titan.spec.file_names import readable, to_name
from titan.wire.attempt_details import CALL_FILES_LOST, CALL_FILES_ON_WORKER, is_of_call

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient

_log = logging.getLogger(__name__)


class CallFiles:
    """The sender's thread notes results, and any thread may download."""

    def __init__(self) -> None:
        self._jobs: list[tuple[RunId, str, str]] = []  # run, job and finding, as they ended
        self._lost = ""  # about the first call whose files were not kept

    def note(self, run: RunId, view: ResultView) -> None:
        """Call it before the future is resolved, so that the warning precedes what follows from it."""
        if not is_of_call(view.finding):
            return
        if not self._jobs:
            _log.warning(
                "titan: call %s changed files on its worker, not here: %s. Other calls may change "
                "more. To fetch them, use executor.download_files() or `titan artifacts get %s`",
                view.id,
                view.finding[-1],
                run,
            )
        if view.finding[0] == CALL_FILES_LOST:
            self._lost = self._lost or f"files of call {view.id} are missing: {view.finding[-1]}"
        self._jobs.append((run, view.id, view.finding[0]))

    async def download(self, client: AsyncClient, to: Path, *, overwrite: bool) -> list[Path]:
        """See `OpenRun.download_files`."""
        jobs = list(self._jobs)
        own = {(run, job) for run, job, _ in jobs}
        sets = [
            (run, one)
            for run in dict.fromkeys(run for run, _, _ in jobs)
            for one in await client._file_sets(run, "")
            if (run, one.job) in own
        ]
        large = [
            await client.get_job(job, run)
            for run, job, code in jobs
            if code == CALL_FILES_ON_WORKER
        ]
        versions = [(run, file.path, file.digest) for run, one in sets for file in one.files]
        for job in large:
            versions += [(job.run, one.path, job.id) for one in await client._left_listing(job)]
        contents: dict[str, str] = {}
        for run, path, content in versions:
            if contents.setdefault(path, content) != content:
                raise Conflict(
                    f"several calls wrote different contents to {readable(to_name(path))}",
                    hint=f"`titan artifacts get {run}` downloads the files of each call separately",
                )
        if not overwrite and (local := await asyncio.to_thread(_first_differing, contents, to)):
            raise Conflict(
                f"{readable(local)} exists here with other contents",
                hint="download into another folder, or pass overwrite=True",
            )
        download = _Download()
        for _, one in sets:
            download.add(one, pattern="**", root=to)
        await client._get_outputs(download.files)
        await asyncio.to_thread(download.finish)
        written = list(download.files)
        for job in large:
            written += await client._download_left_files(job, to)
        if self._lost:
            raise NotFound(self._lost, hint="the other files were downloaded")
        return sorted(written)


def _first_differing(contents: dict[str, str], folder: Path) -> str:
    """A local file that a download would replace. The call may never have seen what it holds."""
    for path, digest in contents.items():
        local = folder / to_name(path)
        if local.is_file() and digest_of(local, is_fast=is_fast_digest(digest)) != digest:
            return to_name(path)
    return ""
