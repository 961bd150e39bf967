"""Masters find missing, unreadable and damaged files, heal them, and report what they cannot heal."""

import asyncio
import errno
import hashlib
import os
import random
from contextlib import AsyncExitStack, closing
from types import SimpleNamespace

import aiohttp
import pytest

from tests.fsm.driver import job
from tests.master.one_master import one_master
from tests.master.stored_blobs import FAULTS, good_digests_in, make_unreadable
from tests.master.test_kept_files import Alone
from tests.master.test_last_copy import LOSSES, Holder
from tests.polling import until
from titan import errors
from titan.api.runs import SubmitRun
from titan.fsm.files.blob_refs import Owner, OwnerKind
from titan.fsm.files.owners import all_owners_of
from titan.fsm.state.model import Blob
from titan.fsm.state.records import LogPack
from titan.limits import BLOB_BLOCK_BYTES, BLOB_CACHED_BYTES_MAX, SCRUB_STEP_BYTES
from titan.master.blobs import health, packs, scrub
from titan.master.blobs.uploads import Uploads
from titan.master.leader import lost_blobs, problems
from titan.sdk import AsyncClient
from titan.wire.messages import GetBlob, PutBlob


def content_of(number, size):
    content = random.Random(number).randbytes(size)
    return hashlib.sha256(content).hexdigest(), content


async def read(holder, digest):
    return b"".join([piece async for piece in holder.stream(digest)])


@pytest.fixture
def hurried(monkeypatch):
    monkeypatch.setattr(scrub, "SCRUB_BYTES_PER_S", 1 << 40)
    monkeypatch.setattr(scrub, "SCRUB_REST_S_MIN", 1)
    monkeypatch.setattr(scrub, "SCRUB_REST_S_MAX", 1)
    monkeypatch.setattr(problems, "MASTERS_PERIOD_S", 0)
    monkeypatch.setattr(lost_blobs, "LOST_BLOBS_SEARCH_PERIOD_S", 0)


@pytest.fixture(params=[100, 2 * BLOB_BLOCK_BYTES], ids=["packed", "file"])
async def holder(tmp_path, request, hurried):
    made = Holder(tmp_path)
    await made.keep(bytes(request.param))
    made.keeper._wanted.clear()  # as `run` does once the copy is here
    return made


@pytest.mark.parametrize("loss", [*LOSSES.values(), make_unreadable], ids=[*LOSSES, "unreadable"])
@pytest.mark.parametrize("finder", ["scrub", "read"])
async def test_a_bad_copy_is_found_and_an_upload_replaces_it(holder, loss, finder):
    content, found = await read(holder.keeper, holder.digest), holder.store.health
    await holder.keeper.scrub.finish_round()
    assert list(found.troubles("m1")) == []
    loss(holder.path)
    if finder == "scrub":
        await holder.keeper.scrub.finish_round()
        assert (holder.store.has(holder.digest), found.faults_total) == (False, 1)
    with pytest.raises(errors.FileLost):
        await read(holder.keeper, holder.digest)
    assert (found.lost, found.faults_total) == ({holder.digest}, 1)
    await holder.keeper.keep(holder.digest, content)
    assert (await read(holder.keeper, holder.digest), found.lost) == (content, set())
    assert [one.about for one in found.troubles("m1")] == ["of master m1"]


@pytest.mark.parametrize("code", [errno.EIO, errno.EMFILE])
async def test_the_only_copy_survives_a_read_error(holder, monkeypatch, code):
    def fail(*_, **__):
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as patch:
        patch.setattr(os, "pread", fail)
        patch.setattr(type(holder.path), "open", fail)
        with pytest.raises(OSError if code == errno.EMFILE else errors.FileLost):
            await read(holder.keeper, holder.digest)
        await holder.keeper.scrub.finish_round()
    assert holder.store.health.faults_total == (code == errno.EIO)
    assert hashlib.sha256(await read(holder.keeper, holder.digest)).hexdigest() == holder.digest
    assert holder.store.health.lost == set()


async def test_a_file_from_a_backup_replaces_an_unreadable_copy(holder):
    content = await read(holder.keeper, holder.digest)
    make_unreadable(holder.path)
    with pytest.raises(errors.FileLost):
        await read(holder.keeper, holder.digest)
    (file := holder.store.path(holder.digest)).parent.mkdir(exist_ok=True)
    file.unlink(missing_ok=True)
    file.write_bytes(content)
    assert (await read(holder.keeper, holder.digest), holder.store.health.lost) == (content, set())


async def test_a_run_is_named_for_its_logs_and_for_the_parts_of_its_project(tmp_path):
    alone = Alone(tmp_path)
    state, (part, inner, outer, logs) = alone.replica.state, (letter * 64 for letter in "abcd")
    alone.do(SubmitRun(run="r-1", name="n", jobs=(job("a"),)))
    for digest, parts in ((outer, (inner,)), (inner, (part,))):
        state.blobs[digest] = Blob(digest=digest, size=1, holders=("m1",), parts=parts)
    state.runs["r-1"].bundle = outer
    state.log_packs[1] = LogPack(logs, 1, 1, ("r-1",))
    assert all_owners_of(state, [part, logs, "e" * 64]) == {
        Owner("default", OwnerKind.RUN, "r-1"): {part, logs}
    }


async def test_a_sweep_finds_a_deleted_file(holder):
    holder.path.unlink()
    await holder.keeper._sweep()
    assert (list(holder.keeper._wanted), holder.store.health.faults_total) == ([holder.digest], 1)


async def test_a_copy_that_has_yet_to_arrive_is_no_fault_of_the_disk(holder):
    holder.store.delete(holder.digest)
    holder.keeper._want_everything()
    await holder.keeper.scrub.finish_round()
    assert holder.store.health.faults_total == 0


async def test_a_file_is_not_lost_while_a_master_is_silent(holder, monkeypatch):
    async def connect(_address):
        raise errors.ConnectionLost

    holder.keeper._peers = SimpleNamespace(addresses=("m2",), connect=connect)
    holder.store.delete(holder.digest)
    with pytest.raises(errors.Unavailable) as refusal:
        await holder.keeper.fetch(holder.digest)
    found = holder.store.health
    assert (refusal.value.retryable, found.lost, found.lacking) == (True, set(), {holder.digest})
    assert list(found.troubles("m1")) == []
    monkeypatch.setattr(health, "BLOB_LACKING_GRACE_S", 0)
    assert ["m2" in one.what for one in found.troubles("m1")] == [True]


async def test_a_file_is_not_lost_by_an_outdated_state(holder):
    async def catch_up():
        raise errors.NotLeader

    holder.keeper._catch_up = catch_up
    holder.store.delete(holder.digest)
    with pytest.raises(errors.Unavailable) as refusal:
        await holder.keeper.fetch(holder.digest)
    assert (refusal.value.retryable, holder.store.health.lost) == (True, set())


async def test_the_scrub_pauses_for_what_it_reads_and_continues_after_a_restart(
    tmp_path, monkeypatch
):
    alone, pauses, seen = Alone(tmp_path), [], []
    blobs = dict(content_of(number, SCRUB_STEP_BYTES // 2) for number in range(6))
    for digest, content in blobs.items():
        await alone.keeper.keep(digest, content)
    store = alone.keeper.store
    monkeypatch.setattr(
        store, "verifying", lambda one, real=store.verifying: seen.append(one) or real(one)
    )

    async def pause(delay_s):
        pauses.append(delay_s)
        if len(pauses) == 2:
            raise InterruptedError

    monkeypatch.setattr(scrub, "SCRUB_SAVE_PERIOD_S", 0)
    monkeypatch.setattr(scrub, "asyncio", SimpleNamespace(sleep=pause, to_thread=asyncio.to_thread))
    with pytest.raises(InterruptedError):
        await alone.keeper.scrub.finish_round()
    again = scrub.Scrub(store, due=alone.keeper._due, on_absent=pytest.fail)
    await again.finish_round()
    ordered = sorted(blobs)
    assert seen == ordered[:4] + ordered[3:]
    assert sum(pauses) * scrub.SCRUB_BYTES_PER_S >= sum(map(len, blobs.values()))
    seen.clear()
    await again.finish_round()
    assert seen == ordered


async def metrics_of(master):
    url = f"http://{master.config.http}/metrics"
    async with aiohttp.ClientSession() as session, session.get(url) as answer:
        rows = (line.rpartition(" ") for line in (await answer.text()).splitlines())
        return {name: float(value) for name, _, value in rows if not name.startswith("#")}


@pytest.fixture
async def three(tmp_path, hurried, monkeypatch):
    monkeypatch.setattr(packs, "BLOB_PACK_BYTES", 1)  # so that a lost pack is one lost blob

    async def voters():
        return sum(not one.is_learner for one in (await client.cluster.status()).masters)

    async with AsyncExitStack() as stack:
        masters = [await stack.enter_async_context(one_master(tmp_path / "1"))]
        at = masters[0].config.listen
        client = await stack.enter_async_context(AsyncClient(at))
        blobs = dict(content_of(n, 50 + n % 2 * BLOB_CACHED_BYTES_MAX) for n in range(30))
        for digest, content in blobs.items():
            await client._session.blobs.put_all({digest: content})
        for count in (2, 3):
            joining = one_master(tmp_path / str(count), join=(at,))
            masters.append(await stack.enter_async_context(joining))
            await until(voters, count)
        yield SimpleNamespace(client=client, masters=masters, blobs=blobs)


async def all_have(three, digests):
    async def lacking():
        folders = [one.config.data_dir for one in three.masters]
        return [len(digests - await asyncio.to_thread(good_digests_in, one)) for one in folders]

    await until(lacking, [0, 0, 0])


@pytest.mark.slow
async def test_three_masters_each_lose_a_different_tenth_and_heal_without_a_read(three):
    async def faults():
        return [(await metrics_of(one))["titan_blob_faults_total"] for one in three.masters]

    async def items():
        found = (await three.client.get_attention()).items
        # On a busy machine, a master also reports that it is overloaded.
        return sorted((one.kind, one.subject) for one in found if one.kind != "master")

    await all_have(three, three.blobs.keys())
    digests = list(three.blobs)
    for number, master in enumerate(three.masters):
        tenth = digests[3 * number : 3 * number + 3]  # packed and loose ones in turn
        for fault, digest in zip(FAULTS, tenth, strict=True):
            fault(master.config.data_dir, digest)
    await until(faults, [3, 3, 3])  # and none for the copies that two had to fetch as newcomers
    await all_have(three, three.blobs.keys())
    await until(items, sorted(("disk", f"of master {one.config.listen}") for one in three.masters))


@pytest.mark.slow
async def test_what_has_lost_a_file_is_named_in_its_namespace_until_it_is_uploaded_again(
    three, tmp_path
):
    async def losses(namespace="red"):
        items = (await three.client.get_attention(namespace)).items
        return [one.subject for one in items if one.kind == "lost_files"]

    async def lost_at_the_leader():
        return (await metrics_of(three.masters[0]))["titan_blobs_lost"]

    (file := tmp_path / "report").write_text("figures")
    await three.client.namespaces.set("red")
    async with AsyncClient(three.masters[1].config.listen, namespace="red") as red:
        digest = await red.artifacts.publish("report", file)
        await all_have(three, {digest})
        for fault, master in zip(FAULTS, three.masters, strict=True):
            fault(master.config.data_dir, digest)
        with pytest.raises(errors.FileLost) as refusal:
            await red.artifacts.get("report", tmp_path / "copy")
        assert (refusal.value.code, refusal.value.exit_code) == ("unavailable", 69)
        await until(losses, ["artifact report"])
        assert (await losses("default"), await lost_at_the_leader()) == ([], 1)
        await red.artifacts.publish("report", file)
        await until(losses, [])
        await all_have(three, {digest})
        assert await lost_at_the_leader() == 0


@pytest.mark.slow
@pytest.mark.parametrize("code", [errno.EACCES, errno.ENOSPC])
async def test_a_master_that_cannot_store_a_copy_passes_on_that_of_another(
    three, monkeypatch, code
):
    async def receive(self, *args, **options):
        if self._store.folder.is_relative_to(leader):
            raise errors.DiskFull("full") if code == errno.ENOSPC else OSError(code, "refused")
        await original(self, *args, **options)

    await all_have(three, three.blobs.keys())
    leader, (digest, content) = three.masters[0].config.data_dir, list(three.blobs.items())[1]
    original = Uploads.receive
    monkeypatch.setattr(Uploads, "receive", receive)
    (leader / "blobs" / digest[:2] / digest).unlink()
    async with asyncio.timeout(20):
        assert await three.client._session.fetch(digest) == content
        connection = await three.client._session.transport._greet(three.masters[0].config.listen)
        with closing(connection):
            channel = connection.open(GetBlob(digest=digest, offset=7, length=20))
            assert b"".join([piece async for piece in channel]) == content[7:27]
    assert digest not in good_digests_in(leader)


@pytest.mark.slow
async def test_an_upload_into_an_unwritable_folder_names_the_cause(three, monkeypatch):
    async def receive(*_args, **_options):
        raise OSError(errno.EACCES, "refused")

    monkeypatch.setattr(Uploads, "receive", receive)
    content = b"new"
    connection = await three.client._session.transport._greet(three.masters[0].config.listen)
    channel = connection.open(PutBlob(digest=hashlib.sha256(content).hexdigest(), size=3))
    with closing(connection), pytest.raises(errors.Unavailable, match="refused"):
        await channel.result(20)
