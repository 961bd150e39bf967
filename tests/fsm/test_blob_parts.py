"""Index blobs keep their parts, and access to an index needs and gives access to them."""

import asyncio

import msgspec
import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.files import DeleteArtifact, LinkBlobs, PublishArtifact, PublishBlob
from titan.api.runs import SubmitRun
from titan.errors import AccessDenied, Conflict
from titan.fsm.kernel.outcomes import Rejected
from titan.limits import BLOB_LEASE_MS
from titan.master.access.blobs import BlobAccess
from titan.security.permissions import SUBMIT, VIEW, Principal
from titan.spec.blob_index import BlobIndex

ONE, TWO, SHARED = ("ab" * 32, "cd" * 32, "ef" * 32)
FIRST, SECOND = BlobIndex.of([ONE, SHARED]), BlobIndex.of([TWO, SHARED])
ROOT = BlobIndex.of([FIRST.digest], is_nested=True)
ALL = (ONE, TWO, SHARED, FIRST.digest, SECOND.digest, ROOT.digest)


def publish(machine, *digests, uploader=""):
    for digest in digests:
        machine.do(PublishBlob(digest=digest, size=3, holders=("m",), uploader=uploader))


def expire(machine):
    for _ in range(4):
        machine.wait(BLOB_LEASE_MS)


def test_parts_stay_as_long_as_an_index_needs_them(machine: MachineDriver):
    publish(machine, *ALL)
    for _ in range(2):
        assert machine.do(LinkBlobs(indexes=(FIRST, SECOND, ROOT))) == []
    machine.do(PublishArtifact(key="k", digest=ROOT.digest, name="k"))
    expire(machine)
    assert set(machine.state.blobs) == {ROOT.digest, FIRST.digest, ONE, SHARED}
    machine.do(DeleteArtifact(key="k"))
    expire(machine)
    assert not machine.state.blobs


def test_an_index_is_linked_only_when_it_is_complete_and_true(machine: MachineDriver):
    publish(machine, ONE, FIRST.digest, ROOT.digest)
    assert machine.do(LinkBlobs(indexes=(FIRST, ROOT))) == [FIRST.digest, ROOT.digest]
    lie = msgspec.structs.replace(FIRST, parts=(ONE,))
    assert isinstance(machine.apply(LinkBlobs(indexes=(lie,))), Rejected)
    assert not machine.state.blob_refs


async def test_uploading_an_index_gives_no_access_to_its_parts(machine: MachineDriver):
    access = BlobAccess(machine, catch_up=lambda: asyncio.sleep(0))
    ann = Principal("ann", frozenset({SUBMIT}), "token")
    publish(machine, *ALL, uploader="somebody in b")
    machine.do(LinkBlobs(indexes=(FIRST, ROOT)))
    machine.state.namespaces["b"] = 1
    command = SubmitRun(run="r", name="r", jobs=(job("a"),), bundle=ROOT.digest)
    machine.state.blobs[ROOT.digest].uploaders += (access.uploader(ann),)
    with pytest.raises(Conflict, match="upload it first"):
        await access.check_command(command, ann)
    for digest in ALL:
        machine.state.blobs[digest].uploaders += (access.uploader(ann),)
    await access.check_command(command, ann)


async def test_a_run_shares_its_parts_with_its_namespace_but_not_with_viewers(
    machine: MachineDriver,
):
    access = BlobAccess(machine, catch_up=lambda: asyncio.sleep(0))
    publish(machine, *ALL, uploader="ann")
    machine.do(LinkBlobs(indexes=(FIRST, ROOT)))
    machine.do(SubmitRun(run="r", name="r", jobs=(job("a"),), bundle=ROOT.digest, source_file=TWO))
    machine.state.namespaces["b"] = 1
    bob = Principal("bob", frozenset({VIEW, SUBMIT}), "token")
    assert await access.unusable((ONE, SECOND.digest), bob) == {SECOND.digest}
    with pytest.raises(AccessDenied, match="viewers"):
        await access.check_read(ONE, Principal("eve", frozenset({VIEW}), "token"))
