"""Viewers cannot read the password of a trigger in the pipeline's source."""

import gzip
import tarfile

import aiohttp
import pytest

from tests.cluster.test_safe_cluster import Machines
from titan.errors import AccessDenied, LimitExceeded
from titan.master.http.sources import _read_entries, masked_file, masked_text
from titan.sdk import AsyncClient
from titan.security.roots import trusting

YAML = "name: p\ntriggers:\n  t:\n    files: %s\njobs: [{id: a, command: 'true'}]  # ann@x\n"


@pytest.mark.parametrize(
    "url",
    [
        "sftp://a:hunter2@h/*",
        "'ftp://a:p@hunter2@h'",
        r'"ftp:\/\/a:hunter2@h"',
        '"ftp://a:hunter2\\\n      @h"',
    ],
)
def test_passwords_are_masked_however_they_are_written(url):
    assert "hunter2" not in masked_text(YAML % url)
    shown = masked_file("other.yml", (YAML % url).encode("utf-16"), source_name="p.yaml")
    assert "hunter2" not in shown.decode()


@pytest.mark.parametrize("url", ["sftp://a:${{ secrets.P }}@h/*", "sftp://h:22"])
def test_text_without_a_password_is_unchanged(url):
    assert masked_text(YAML % url) == YAML % url


@pytest.fixture
async def machines(tmp_path):
    made = Machines(tmp_path)
    yield made
    await made.stop()


@pytest.mark.cluster
@pytest.mark.timeout(120)
async def test_only_those_who_can_submit_get_the_exact_source(machines, tmp_path, monkeypatch):
    at = await machines.found()
    text, file = YAML % "memory://ann:hunter2@files/*", tmp_path / "project/p.yaml"
    file.parent.mkdir()
    file.write_text(text)
    code, said = await machines.titan("deploy", str(file), *at)
    assert code == 0, said
    roots = next((tmp_path / "ann").rglob("roots.pem")).read_bytes()
    async with aiohttp.ClientSession(machines.http) as http:
        for role, shown in (("submitter", text), ("viewer", text.replace("hunter2", "***"))):
            token = (await machines.titan("tokens", "create", "ann", "--role", role, *at))[1]
            options = {
                "headers": {"Authorization": f"Bearer {token.strip()}"},
                "ssl": trusting(roots),
            }
            async with http.get("/api/v1/pipelines/p/source", **options) as reply:
                source = await reply.json()
            assert source["yaml"] == source["files"]["p.yaml"] == shown

    invitation = (await machines.titan("tokens", "create", "admin", *at))[1].strip()
    await machines.titan("login", at[1], "--token", invitation, "--username", "bob", person="bob")
    await machines.titan("users", "set", "bob", "--role", "viewer", *at)
    monkeypatch.setenv(
        "TITAN_CREDENTIALS", str(next((tmp_path / "bob").rglob("certificate-and-key.pem")).parent)
    )
    async with AsyncClient(at[1]) as viewer:
        (saved,) = await viewer.pipelines.list()
        for digest in (saved.bundle, saved.digests[-1]):
            with pytest.raises(AccessDenied, match="viewers can read"):
                await viewer._session.blobs.download(digest, len, offset=0, length=0)


def test_a_header_that_claims_gigabytes_is_refused_unread():
    header = tarfile.TarInfo("paxheader")
    header.type, header.size = tarfile.XHDTYPE, 2**32
    bundle = gzip.compress(header.tobuf(tarfile.GNU_FORMAT) + bytes(10_000))
    with pytest.raises(LimitExceeded):
        _read_entries(bundle, {}, lambda _, content: content)
