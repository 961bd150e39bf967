"""The files of a job, as an assistant reads them."""

from __future__ import annotations

import hashlib
from collections.abc import Callable

import pytest

from titan.errors import NotFound
from titan.sdk import AsyncClient
from titan.sdk.artifacts import JobFile

PACK = b"onetwothree"
PACK_DIGEST = hashlib.sha256(PACK).hexdigest()


@pytest.mark.parametrize("content", [b"two", b""])
async def test_one_of_many_files_is_read_from_their_pack(
    extra, content: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def listed(_jobs: object, job: str, *, run: str) -> list[JobFile]:
        digest = hashlib.sha256(content).hexdigest()
        return [JobFile(job, "a.txt", len(content), 0o644, digest, PACK_DIGEST, 3)]

    async def download(
        digest: str, write: Callable[[bytes], None], *, offset: int, length: int, blocks: bool
    ) -> None:
        if digest != PACK_DIGEST:
            raise NotFound("no such blob")
        write(PACK[offset:][: length or None])

    client = AsyncClient()  # it never connects
    monkeypatch.setattr(type(client.jobs), "artifacts", listed)
    monkeypatch.setattr(client._session.blobs, "download", download)
    from titan.mcp.resources import Resources

    assert await Resources(client).job_file(f"r-{1:020}", "job", "a.txt") == content.decode()
