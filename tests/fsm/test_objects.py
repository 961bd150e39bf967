"""Blobs in buckets: an object becomes garbage only when it can never be published again."""

from __future__ import annotations

import pytest

from tests.fsm.driver import MachineDriver
from titan.api.files import PublishArtifact, PublishBlob
from titan.api.objects import DropStore, ExpireUploads, PublishObject, UseStorage, bucket_settings
from titan.errors import UserError
from titan.fsm.activity.attention import attention
from titan.fsm.backups import restore_counters
from titan.ids import Digest
from titan.limits import BLOB_LEASE_MS
from titan.spec.objects import BucketSettings, StoredObject

DIGEST, STORE = Digest("d" * 64), "a" * 16
USE = UseStorage(bucket=BucketSettings(url="s3://bucket"), store=STORE)


def upload(began_ms: int, **fields) -> PublishObject:
    stored = StoredObject(
        store=STORE, name=f"{began_ms}-{'0' * 32}", part_bytes=4, checksums=bytes(8)
    )
    return PublishObject(digest=DIGEST, size=9, stored=stored, **fields)


def test_an_unreferenced_object_becomes_garbage_and_stays_so(machine: MachineDriver) -> None:
    machine.do(USE)
    machine.do(first := upload(1))
    machine.do(first)  # a retry
    assert not machine.state.object_garbage
    machine.wait(BLOB_LEASE_MS + 1)
    assert DIGEST not in machine.state.blobs
    assert machine.state.object_garbage[first.stored.name].parts == 3
    assert machine.refuse(first) == "conflict"
    machine.do(second := upload(2))
    assert machine.state.blobs[DIGEST].stored == second.stored


def test_a_second_upload_is_discarded_but_counts_as_proof(machine: MachineDriver) -> None:
    machine.do(USE)
    machine.do(first := upload(1, uploader="ann"))
    machine.do(second := upload(2, uploader="eve"))
    machine.do(PublishBlob(digest=DIGEST, size=9, holders=("m1",), uploader="bob"))
    blob = machine.state.blobs[DIGEST]
    assert (blob.stored, blob.holders, blob.uploaders) == (first.stored, (), ("ann", "eve", "bob"))
    assert list(machine.state.object_garbage) == [second.stored.name]


def test_an_upload_that_a_sweep_may_have_deleted_is_refused(machine: MachineDriver) -> None:
    machine.do(USE)
    machine.do(ExpireUploads(store=STORE, before_ms=10))
    machine.do(ExpireUploads(store=STORE, before_ms=5))
    assert machine.refuse(upload(9)) == "conflict"
    machine.do(upload(10))


def test_a_move_does_not_revive_a_deleted_blob(machine: MachineDriver) -> None:
    machine.do(USE)
    machine.do(upload(1, is_move=True))
    assert (machine.state.blobs, len(machine.state.object_garbage)) == ({}, 1)


def test_a_store_is_dropped_only_when_it_is_empty(machine: MachineDriver) -> None:
    machine.do(USE)
    assert machine.refuse(DropStore(store=STORE)) == "conflict"
    machine.do(upload(1))
    machine.do(PublishArtifact(key="k", digest=DIGEST, name="n"))
    machine.do(UseStorage(migrate=True))
    assert machine.refuse(DropStore(store=STORE)) == "conflict"
    machine.do(PublishBlob(digest=DIGEST, size=9, holders=("m1", "m2")))
    machine.do(DropStore(store=STORE))


def test_a_restored_cluster_never_deletes_the_originals_objects(machine: MachineDriver) -> None:
    machine.do(USE)
    machine.do(upload(1))
    machine.do(upload(2))
    restore_counters.begin(machine.state, at=machine.state.index)
    assert (
        attention(machine.state, namespaces=["default"], now_ms=0).counts["default"]["bucket"] == 1
    )
    assert machine.refuse(upload(3)) == "conflict"
    machine.wait(BLOB_LEASE_MS + 1)
    assert (machine.state.blobs, machine.state.object_garbage) == ({}, {})


@pytest.mark.parametrize(
    ("location", "options"),
    [
        ("gs://bucket", {}),
        ("s3://key:hunter2@bucket", {}),
        ("s3://bucket/../other", {}),
        ("s3://bucket", {"endpoint": "https://user:hunter2@host"}),
        ("s3://bucket", {"access_key": "id"}),
        ("s3://bucket", {"access_key": "id", "secret": "hunter2/+="}),
        (
            "s3://bucket",
            {"endpoint": "https://host", "ca": "BEGIN CERTIFICATE PRIVATE KEY hunter2"},
        ),
        ("masters", {"region": "eu-west-1"}),
    ],
)
def test_bad_settings_are_refused_without_repeating_them(location: str, options: dict) -> None:
    with pytest.raises(UserError) as refused:
        bucket_settings(location, **options)
    assert "hunter2" not in str(refused.value)
