"""Small blobs share a file and a sync, and survive crashes, damage and compaction."""

import asyncio
import errno
import hashlib
import math
import random

import pytest

from tests.master.stored_blobs import damage_packed, digests_in
from tests.master.test_blobs import pieces
from tests.master.test_kept_files import Alone
from tests.master.test_restoring import YEAR_2026_MS, one_master
from titan.common.polling import Poll
from titan.limits import BLOB_LEASE_MS
from titan.master.backups.restoring import restore
from titan.master.blobs import packs as module
from titan.master.blobs.packs import PACK_FILES, Packs
from titan.master.blobs.store import BlobDamaged, BlobStore
from titan.master.blobs.uploads import Growth, Uploads
from titan.master.leader.carried_results import CarriedResults
from titan.sdk import AsyncClient
from titan.wire.messages import AttemptEnded


def named(*contents):
    return {hashlib.sha256(content).hexdigest(): content for content in contents}


def contents_of(packs):
    return {digest: packs.read(digest) for digest in packs.older_than(math.inf)}


def packed_bytes(folder):
    return b"".join(path.read_bytes() for path in folder.glob(PACK_FILES))


@pytest.fixture
def syncs(monkeypatch):
    made = []
    monkeypatch.setattr(module, "sync_data", made.append)
    monkeypatch.setattr(module, "sync_folder", lambda _: None)
    return made


async def test_concurrent_uploads_share_one_file_and_one_sync(tmp_path, syncs):
    store = BlobStore(tmp_path)
    uploads, blobs = Uploads(store), named(b"", *(bytes([n]) * 100_000 for n in range(20)))
    await asyncio.gather(*(uploads.receive(key, len(it), pieces(it)) for key, it in blobs.items()))
    assert len(syncs) == sum(path.is_file() for path in tmp_path.rglob("*")) == 1
    restarted = BlobStore(tmp_path)
    for digest, data in blobs.items():
        assert b"".join([piece async for piece in restarted.read(digest)]) == data
        part = restarted.read(digest, offset=99_990, length=7)
        assert b"".join([piece async for piece in part]) == data[99_990:99_997]


def test_a_write_that_is_torn_anywhere_loses_no_earlier_blob_and_shows_no_wrong_one(
    tmp_path, syncs
):
    packs, durable = Packs(tmp_path), named(b"first", b"second")
    packs.append(durable)
    (path,) = tmp_path.glob(PACK_FILES)
    synced = path.stat().st_size
    packs.append(named(b"third"))
    whole = path.read_bytes()
    for end in range(synced, len(whole)):
        for torn in (whole[:end], whole[:end].ljust(len(whole), b"\0")):
            path.unlink()
            path.write_bytes(torn)
            assert contents_of(Packs(tmp_path, is_read_only=True)) == durable


def test_a_damaged_header_or_index_costs_no_other_blob(tmp_path, syncs):
    Packs(tmp_path).append(named(b"first", b"second"))
    Packs(tmp_path)
    assert len(syncs) == 2  # The first process might have died before its sync.
    (path,) = tmp_path.glob(PACK_FILES)
    path.write_bytes(b"?" + path.read_bytes()[1:])
    assert contents_of(Packs(tmp_path)) == named(b"first", b"second")
    index = path.with_suffix(".index")
    index.write_bytes(index.read_bytes()[:-1])
    assert contents_of(Packs(tmp_path)) == named(b"second")


def test_an_index_that_another_process_wrote_too_early_hides_nothing(tmp_path, syncs):
    packs = Packs(tmp_path)
    packs.append(named(b"first"))
    Packs(tmp_path)
    packs.append(named(b"second"))
    assert contents_of(Packs(tmp_path)) == named(b"first", b"second")


def test_a_failed_sync_adds_nothing_and_a_failed_compaction_removes_nothing(tmp_path, monkeypatch):
    def fail(_fd):
        raise OSError(errno.ENOSPC, "full")

    packs = Packs(tmp_path)
    packs.append(named(b"kept", bytes(100)))
    with monkeypatch.context() as full:
        full.setattr(module, "sync_data", fail)
        with pytest.raises(OSError, match="full"):
            packs.append(named(b"refused"))
        packs.drop(*named(bytes(100)))
        packs.compact()
    assert contents_of(packs) == named(b"kept")
    assert b"refused" not in packed_bytes(tmp_path)
    packs.compact()
    assert contents_of(Packs(tmp_path)) == named(b"kept")


def test_a_blob_that_is_deleted_while_it_is_moved_stays_deleted(tmp_path, monkeypatch):
    packs = Packs(tmp_path)
    packs.append(named(b"late", bytes(100)))
    packs.drop(*named(bytes(100)))
    monkeypatch.setattr(module, "sync_data", lambda _: packs.drop(*named(b"late")))
    packs.compact()
    packs.compact()
    assert (len(packs), packed_bytes(tmp_path)) == (0, b"")


@pytest.mark.parametrize("seed", range(3))
def test_packs_behave_like_a_dictionary_and_free_what_is_deleted(
    tmp_path, monkeypatch, syncs, seed
):
    monkeypatch.setattr(module, "BLOB_PACK_BYTES", 1000)
    rng, packs, model = random.Random(seed), Packs(tmp_path), {}
    for _ in range(100):
        blobs = named(*(b"%03d" % rng.randrange(40) * 30 for _ in range(3)))
        packs.append(blobs)
        model |= blobs
        for digest in rng.sample(sorted(model), min(len(model), rng.randrange(4))):
            packs.drop(digest)
            del model[digest]
        if rng.random() < 0.2:
            packs = Packs(tmp_path)
            for digest in contents_of(packs).keys() - model.keys():  # as the sweep does
                packs.drop(digest)
        packs.compact()
        assert contents_of(packs) == model
    packs.compact(extra=100)
    assert len(packed_bytes(tmp_path)) == len(model) * (90 + module._HEADER.size)


async def test_a_damaged_blob_is_not_served_and_an_upload_replaces_it(tmp_path):
    store, (digest,) = BlobStore(tmp_path / "blobs"), named(b"data")
    await Uploads(store).receive(digest, 4, pieces(b"data"))
    damage_packed(tmp_path, digest)
    with pytest.raises(BlobDamaged):
        await anext(store.read(digest))
    for _ in range(2):  # The second upload passes the stored copy on to other masters.
        await Uploads(store).receive(digest, 4, pieces(b"data"), growth=(growth := Growth()))
        assert await growth.read(0) == await store.read_packed(digest) == b"data"


async def test_results_that_arrive_together_share_a_sync_and_expired_files_leave(tmp_path, syncs):
    alone, ended = Alone(tmp_path), asyncio.Queue()
    results, blobs = CarriedResults(alone.keeper), named(b"", b"a", b"b", b"c")
    for attempt, data in enumerate([*blobs.values(), b"a"]):
        result = AttemptEnded(attempt=attempt, exit_code=0, carried=(data,))
        results.store(result, uploader="", is_live=lambda: True, then=ended.put_nowait)
    for _ in range(5):
        assert (await ended.get()).cause == ""
        assert alone.replica.state.blobs.keys() == blobs.keys()
    assert (len(syncs), contents_of(alone.keeper.store.packs)) == (1, blobs)
    running, poll = asyncio.create_task(alone.keeper.run()), Poll(0.01, timeout_s=20)
    alone.wait(2 * BLOB_LEASE_MS)
    while any(tmp_path.glob(PACK_FILES)):
        assert await poll.again()
    running.cancel()
    await asyncio.wait([running])


async def test_packs_are_restored(tmp_path):
    old, new, blobs = tmp_path / "old", tmp_path / "new", named(b"a", b"b")
    async with one_master(old) as master, AsyncClient(master.config.listen) as client:
        await client._session.transport.cluster_version()
        await client._session.blobs.put_all(blobs)
    assert (old / "blobs" / "packs").exists()
    made = restore(old, data=new, address=master.config.listen, now_ms=YEAR_2026_MS)
    assert (made.files, made.files_missing, digests_in(new)) == (2, 0, set(blobs))
