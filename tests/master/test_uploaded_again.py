"""A blob that was forgotten and then uploaded again is not deleted for its earlier end."""

import asyncio
import contextlib
import hashlib

from tests.exec.support import until
from tests.master.test_kept_files import Alone
from titan.api.files import PublishBlob
from titan.ids import Digest
from titan.limits import BLOB_LEASE_MS
from titan.wire.messages import BlobOffset

AGAIN, GONE = (Digest(hashlib.sha256(data).hexdigest()) for data in (b"again", b"gone"))


async def with_forgotten_files(folder):
    alone = Alone(folder)
    await alone.keeper.keep(AGAIN, b"again")
    await alone.keeper.keep(GONE, b"gone")
    alone.wait(2 * BLOB_LEASE_MS)
    assert not alone.replica.state.blobs
    return alone


async def run_until_one_is_deleted(keeper):
    running = asyncio.create_task(keeper.run())
    await until(lambda: not keeper.store.has(GONE))
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running


async def test_a_master_that_replays_its_log_deletes_only_what_stays_forgotten(tmp_path):
    alone = await with_forgotten_files(tmp_path)

    async def apply_the_rest():
        alone.do(PublishBlob(digest=AGAIN, size=5, holders=("m1",)))

    alone.keeper._catch_up = apply_the_rest
    await run_until_one_is_deleted(alone.keeper)
    assert alone.keeper.store.has(AGAIN)


async def test_a_copy_that_an_upload_counts_on_is_not_deleted_before_it_is_published(tmp_path):
    alone = await with_forgotten_files(tmp_path)
    alone.keeper.objects = type("NoBucket", (), {"taking": lambda _size: None})
    assert (await alone.keeper.offset(BlobOffset(digest=AGAIN, size=5))).is_whole
    await run_until_one_is_deleted(alone.keeper)
    assert alone.keeper.store.has(AGAIN)
