"""`client.artifacts`: uploading, publishing and downloading files."""

from __future__ import annotations

import asyncio
import builtins
import os
from pathlib import Path

from titan.api.files import ArtifactView, DeleteArtifact, ListArtifacts
from titan.api.operations.declarations import Lookup, PlannedChange
from titan.api.operations.lists import within
from titan.api.operations.names import Pick, RunName
from titan.api.operations.verbs import M, verb
from titan.api.rules import Can
from titan.common.moments import Moment
from titan.errors import NotFound, UserError
from titan.ids import is_run_id
from titan.sdk.artifacts import UPLOADS
from titan.sdk.nouns import Noun
from titan.sdk.replaced_files import keeping_replaced
from titan.spec.file_names import readable, to_text


class Artifacts(Noun[M]):
    """The operations of `titan artifacts`."""

    @Lookup(flags={"prefix": "[WHAT]"})
    async def list(
        self,
        prefix: str = "",
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[ArtifactView]:
        """List the published artifacts whose keys start with a prefix, sorted by key."""
        period = within("published_ms", since, until)
        return await self._session.select(
            ListArtifacts(prefix=prefix), ArtifactView, period, limit=limit
        )

    @verb
    async def get(
        self, key: str, output: str | os.PathLike[str] | None = None, run: RunName | None = None
    ) -> Path:
        """Downloads a file and returns its local path, or a run's files and returns their folder.

        `key` is an artifact key, the name of an uploaded file, a digest, a run, or `job:path` for a
        job's artifact. Only `job:path` takes `run`, which defaults to the newest run that has the job.
        `output` is a file or folder, by default the current one. A local file whose contents exist
        nowhere else is copied before it is replaced, with a warning. Raises `NotFound`.
        """
        run = await self._session.run_named(run, Pick.NEWEST)
        key, to = str(key), output or "."
        async with keeping_replaced():
            if found := await self._fetch_named(key, to, run):
                return found
        whole = "" if run else await self._session.run_named(key, Pick.NEWEST)
        if is_run_id(whole) and await self.download(whole, to=to):
            return Path(to)
        raise NotFound(f"no artifact {key!r}", hint="list artifacts with `titan artifacts list`")

    @PlannedChange(permission=Can.WRITE_DATA)
    async def delete(self, key: str) -> bool:
        """Delete an artifact key.

        The file is deleted once nothing else references it.

        Returns whether it existed.
        """
        return bool(await self._write(DeleteArtifact(key=key)))

    @verb
    async def publish(self, key: str, file: str | os.PathLike[str]) -> str:
        """Stores a file under a key and returns its digest.

        The artifact replaces any previous one, and is kept until it is replaced or deleted. Inside a
        task, raises `Conflict` if the attempt has been superseded.
        """
        publication = await self._session.artifacts.publication(key, file)
        await self._session.write(publication)
        return publication.digest

    @verb
    async def upload(self, path: str | os.PathLike[str], *, name: str = "") -> str:
        """Uploads a file or project folder and returns its digest.

        It is kept under the key `name`, by default `uploads/<its own name>`.
        """
        if await asyncio.to_thread(Path(path).is_dir):
            return await self._session.artifacts.upload_folder(path, key=name)
        return await self.publish(name or f"{UPLOADS}{to_text(Path(path).name)}", path)

    @verb
    async def upload_folder(self, folder: str | os.PathLike[str], name: str = "") -> str:
        """Bundles a project folder, uploads it and returns its digest.

        Use it with `TitanJob(..., bundle=digest)` or
        `TitanJob("a", "<name>.zip/main.py", is_archive=True)`. It is kept under the key
        `uploads/<name>`; the name defaults to the folder's. Raises the errors of
        `titan.project.bundle.bundle_project`, such as `LimitExceeded`.
        """
        return await self._session.artifacts.upload_folder(folder, name=name)

    @verb
    async def download(
        self,
        run: RunName,
        job: str | None = None,
        pattern: str = "**",
        to: str | os.PathLike[str] = ".",
        *,
        together: bool = False,
    ) -> builtins.list[Path]:
        """Downloads the artifacts of a job or a whole run into a folder. Returns the paths written.

        Files keep their relative paths. For a whole run or a `foreach` job, each job gets a subfolder
        named after it, unless `together` is true. A local file whose contents exist nowhere else is
        copied before it is replaced, with a warning.
        """
        run = await self._session.run_named(run, Pick.NEWEST)
        async with keeping_replaced():
            return await self._session.artifacts.download(run, job, pattern, to, together=together)

    async def _fetch_named(
        self, name: str, save_path: str | os.PathLike[str], run: object | None
    ) -> Path | None:
        if not run:
            return await self._session.artifacts.fetch(name, save_path)
        job, colon, inside = readable(name).partition(":")
        if not colon:
            raise UserError(
                f"{name!r} is not a file of a run", hint="use JOB:PATH, or leave out the run"
            )
        return await self._session.artifacts.fetch_output(job, inside, save_path, run)
