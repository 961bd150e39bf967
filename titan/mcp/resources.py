"""Logs and artifacts as resources, for clients that attach them to a conversation."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final, TypeVar

from mcp.server.mcpserver.exceptions import ResourceError, ResourceNotFoundError

from titan.api.operations.names import resolve_run
from titan.errors import NotFound, TitanError
from titan.ids import Digest
from titan.mcp import answers
from titan.mcp.service import Service, in_words

if TYPE_CHECKING:
    from mcp.server import MCPServer

    from titan.api.files import ArtifactView
    from titan.sdk import AsyncClient
    from titan.sdk.artifacts import JobFile

_JOB: Final = "titan://runs/{run}/jobs/{job}"
_BYTES_MAX: Final = 1 << 20
_File = TypeVar("_File", "JobFile", "ArtifactView")


def add(server: MCPServer[Any], service: Service) -> None:
    """Put all of them on the server."""
    read = Resources(service.client)
    server.resource(f"{_JOB}/log", mime_type="text/plain")(read.log)
    server.resource(f"{_JOB}/artifacts", mime_type="application/json")(read.artifacts)
    server.resource(_JOB + "/artifacts/{+path}")(read.job_file)
    server.resource("titan://artifacts/{+key}")(read.artifact)


class Resources:
    """A method for each kind of address."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def _run(self, text: str) -> str:
        return await resolve_run(self._client._session, text)

    async def log(self, run: str, job: str) -> str:
        """The last lines of a job's log."""
        with _refusals():
            pieces = self._client.jobs.log_bytes(job, run=await self._run(run))
            return str(await answers.part_of(pieces, first=-1000, size=1000))[-_BYTES_MAX:]

    async def artifacts(self, run: str, job: str) -> str:
        """A job's artifacts and their sizes."""
        with _refusals():
            found = await self._client.jobs.artifacts(job, run=await self._run(run))
        return answers.as_json([{"name": one.path, "bytes": one.size} for one in found])

    async def job_file(self, run: str, job: str, path: str) -> str | bytes:
        """The contents of a job's artifact, up to 1 MiB."""
        with _refusals():
            found = await self._client.jobs.artifacts(job, run=await self._run(run))
            file = _small(path, {one.path: one for one in found})
            if not file.size:
                return ""
            if not file.pack:
                return _readable(await self._client._session.blobs.fetch(Digest(file.digest)))
            pack = Digest(file.pack)
            return _readable(
                await self._client._session.blobs.read(pack, offset=file.offset, length=file.size)
            )

    async def artifact(self, key: str) -> str | bytes:
        """A published file of at most 1 MiB."""
        with _refusals():
            found = await self._client.artifacts.list(key)
            file = _small(key, {one.key: one for one in found})
            return _readable(await self._client._session.blobs.fetch(Digest(file.digest)))


def _small(name: str, known: dict[str, _File]) -> _File:
    """The file of that name, if a model can be given it."""
    if name not in known:
        raise NotFound(f"artifact {name!r} not found")
    if (size := known[name].size) > _BYTES_MAX:
        raise ResourceError(
            f"{name!r} is too large ({size} bytes); download it with `titan artifacts get`"
        )
    return known[name]


def _readable(data: bytes) -> str | bytes:
    """As text where it is one: a model cannot read base64."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


@contextlib.contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except TitanError as error:
        kind = ResourceNotFoundError if isinstance(error, NotFound) else ResourceError
        raise kind(in_words(error)) from error
