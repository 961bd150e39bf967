"""Blobs in a bucket, with one master in this process."""

from __future__ import annotations

import calendar
import hashlib
import random
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.cluster.cluster import wait_until
from tests.master.fake_s3 import FakeS3, fake_s3
from tests.master.one_master import one_master
from titan import limits
from titan.errors import Conflict, NotFound, UserError
from titan.ids import Digest
from titan.master.duties import object_upkeep
from titan.master.objects import storage
from titan.master.objects.bucket import Credentials, presign
from titan.project.bundle import bundle_project
from titan.sdk import AsyncClient
from titan.wire.messages import FinishObject, GetBlob, StartObject

MIB = limits.MIB
DATA = random.Random(1).randbytes(5 * MIB + 123)
DIGEST = Digest(hashlib.sha256(DATA).hexdigest())


@dataclass
class Setup:
    client: AsyncClient
    s3: FakeS3
    folder: Path

    async def use(self, **options) -> None:
        await self.client.cluster.storage.use(
            "s3://bucket/titan",
            endpoint=self.s3.endpoint,
            access_key="id",
            secret_name="KEY",
            **options,
        )

    async def publish(self, data: bytes = DATA) -> str:
        (self.folder / "file").write_bytes(data)
        return await self.client.artifacts.publish("file", self.folder / "file")

    async def download(self) -> bytes:
        path = await self.client._session.artifacts.get("file", self.folder / "copy")
        return path.read_bytes()

    async def through_master(self, **part: int) -> bytes:
        """As released clients read."""
        pieces = self.client._session.transport.stream(lambda: GetBlob(digest=DIGEST, **part))
        return b"".join([piece async for piece in pieces if isinstance(piece, bytes)])

    async def until(self, *, on_disk: bool, objects: int) -> None:
        async def look() -> tuple[bool, int]:
            file = self.folder / "master/blobs" / DIGEST[:2] / DIGEST
            return file.exists(), len(self.s3.keys_of(DIGEST))

        await wait_until(look, (on_disk, objects).__eq__, timeout_s=20)


@pytest.fixture
async def setup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> AsyncIterator[Setup]:
    monkeypatch.setattr(object_upkeep.ObjectCollector, "period_s", 0.02)
    monkeypatch.setattr(object_upkeep.BlobMover, "period_s", 0.02)
    monkeypatch.setattr(object_upkeep.DamageChecker, "period_s", 0.1)
    for name in ("OBJECT_CHECK_MS", "OBJECT_RECHECK_MS", "OBJECT_GARBAGE_DELAY_MS"):
        monkeypatch.setattr(limits, name, 50)
    async with (
        fake_s3() as s3,
        one_master(tmp_path / "master", **getattr(request, "param", {})) as master,
        AsyncClient(master.config.listen) as client,
    ):
        await client.secrets.set("KEY", "secret")
        await client.cluster.storage.set(memory="default")  # waits for cluster version 7
        yield Setup(client, s3, tmp_path)


def test_the_signature_matches_the_example_of_aws() -> None:
    url = presign(
        "GET",
        "https://examplebucket.s3.amazonaws.com/test.txt",
        credentials=Credentials("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
        region="us-east-1",
        now_s=calendar.timegm((2013, 5, 24, 0, 0, 0)),
        headers={},
        query={},
        expires_s=86400,
    )
    assert url.endswith("=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404")


async def test_no_log_has_a_signed_url(setup: Setup, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("WARNING", logger="aiohttp.access")  # the bucket's own
    caplog.set_level("DEBUG")
    await setup.use()
    await setup.publish()
    assert await setup.download() == await setup.through_master() == DATA
    assert setup.s3.keys_of(DIGEST)
    assert "Signature" not in caplog.text


async def test_a_blob_in_parts_is_readable_while_it_moves_both_ways(
    setup: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(storage, "OBJECT_PART_BYTES", 2 * MIB)
    await setup.use()
    await setup.publish()
    assert len(setup.s3.keys_of(DIGEST)) == 3
    for offset, length in ((0, 1), (2 * MIB - 1, 2), (MIB + 7, 4 * MIB), (len(DATA) - 5, 99)):
        wanted = DATA[offset : offset + length]
        assert (
            await setup.client._session.blobs.read(DIGEST, offset=offset, length=length) == wanted
        )
        assert await setup.through_master(offset=offset, length=length) == wanted

    await setup.client.cluster.storage.use("masters", migrate=True)
    assert await setup.download() == DATA
    await setup.until(on_disk=True, objects=0)
    await wait_until(
        setup.client.cluster.storage.locations, lambda found: len(found) == 1, timeout_s=20
    )

    await setup.use(migrate=True)
    assert await setup.download() == DATA
    await setup.until(on_disk=False, objects=3)
    assert await setup.download() == await setup.through_master() == DATA


async def test_a_damaged_object_is_an_error_until_its_content_is_uploaded_again(
    setup: Setup,
) -> None:
    await setup.use()
    flipped = DATA[: 3 * MIB] + bytes([DATA[3 * MIB] ^ 1]) + DATA[3 * MIB + 1 :]
    for content, word in ((flipped, "corrupt"), (DATA[: 3 * MIB], "truncated"), (None, "missing")):
        await setup.publish()
        assert await setup.download() == DATA
        await setup.until(on_disk=False, objects=1)
        (key,) = setup.s3.keys_of(DIGEST)
        del setup.s3.objects[key]
        if content is not None:
            setup.s3.objects[key] = content
        with pytest.raises(NotFound, match=word):
            await setup.download()
        with pytest.raises(NotFound, match=word):
            await setup.client._session.blobs.read(DIGEST, offset=3 * MIB + 5, length=10)
        assert (await setup.client.cluster.storage.locations())[1].damaged == 1


async def test_a_restored_object_is_no_longer_reported(setup: Setup) -> None:
    await setup.use()
    await setup.publish()
    (key,) = setup.s3.keys_of(DIGEST)
    del setup.s3.objects[key]
    with pytest.raises(NotFound):
        await setup.download()
    setup.s3.objects[key] = DATA
    await wait_until(
        setup.client.cluster.storage.locations, lambda found: not found[1].damaged, timeout_s=20
    )


async def test_uploading_a_split_project_again_replaces_a_lost_part(setup: Setup) -> None:
    await setup.use()
    (project := setup.folder / "project").mkdir()
    for number in range(4):
        (project / f"{number}.bin").write_bytes(DATA[number * MIB :][:MIB])
    with bundle_project(project, split=True) as packed:
        await setup.client._session.blobs.put_bundle(packed)
        largest = max(setup.s3.objects, key=lambda key: len(setup.s3.objects[key]))
        assert packed.digest not in largest
        del setup.s3.objects[largest]
        with pytest.raises(NotFound, match="missing"):
            await setup.client._session.blobs.get_bundle(packed.digest, setup.folder / "archive")
        await setup.client._session.blobs.put_bundle(packed)
        await setup.client._session.blobs.get_bundle(packed.digest, setup.folder / "archive")


@pytest.mark.parametrize("verifies", [True, False])
async def test_other_content_cannot_be_published_under_a_digest(
    setup: Setup, verifies: bool
) -> None:
    setup.s3.verifies = verifies
    await setup.use()

    async def blocks(offset: int, end: int, block: int) -> AsyncIterator[bytes]:
        for at in range(offset, end, block):
            yield bytes(min(block, end - at))

    ask = setup.client._session.transport.call
    with pytest.raises(Exception, match="BadDigest" if verifies else "does not match its digest"):
        await setup.client._session.objects.upload(DIGEST, len(DATA), blocks, ask=ask)
    grant = await ask(StartObject(digest=DIGEST, size=len(DATA)))
    with pytest.raises(Conflict, match="cannot verify"):
        await ask(FinishObject(digest=DIGEST, size=len(DATA), ticket=grant.ticket, checksums=b""))
    assert [one.blobs for one in await setup.client.cluster.storage.locations()] == [0, 0]


async def test_uploads_go_to_the_masters_during_an_outage_and_move_later(setup: Setup) -> None:
    setup.s3.is_down = True
    with pytest.raises(UserError, match="503 ServiceUnavailable"):
        await setup.use()
    setup.s3.is_down = False
    await setup.use()
    setup.s3.is_down = True
    await setup.publish()
    assert await setup.download() == DATA
    await wait_until(
        setup.client.cluster.storage.locations, lambda found: found[1].problem, timeout_s=20
    )
    setup.s3.is_down = False
    await setup.until(on_disk=False, objects=1)


async def test_the_sweep_deletes_only_abandoned_uploads(
    setup: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    await setup.use()
    await setup.publish()
    folder = setup.s3.keys_of(DIGEST)[0].rpartition("/")[0]
    setup.s3.objects[f"{folder}/notes.txt"] = b"somebody else's"
    kept = set(setup.s3.objects)
    for digest in (DIGEST, "0" * 64, "f" * 64):
        setup.s3.objects[f"{folder}/{digest}-5-{'a' * 32}"] = b"abandoned"
    monkeypatch.setattr(limits, "OBJECT_UPLOAD_MS", 0)
    monkeypatch.setattr(limits, "OBJECT_SWEEP_MS", 50)

    async def look() -> set[str]:
        return set(setup.s3.objects)

    await wait_until(look, kept.__eq__, timeout_s=20)
    assert await setup.download() == DATA


@pytest.mark.parametrize("setup", [{"is_real": True}], indirect=True, ids=["real"])
async def test_a_backup_repeats_a_throttled_read(setup: Setup) -> None:
    await setup.use()
    await setup.publish()
    setup.s3.throttled = setup.s3.keys_of(DIGEST) * 2
    backups = setup.client.cluster.backups
    await backups.set(str(setup.folder / "backups"), every=3600)
    (plan,) = await wait_until(backups.get, lambda one: one[0].name or one[0].problem, timeout_s=60)
    assert (plan.problem, setup.s3.throttled) == ("", [])
    assert (setup.folder / "backups/files" / DIGEST[:2] / DIGEST).read_bytes() == DATA
