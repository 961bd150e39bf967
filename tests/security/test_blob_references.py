"""A command cannot refer to a file that its sender has not uploaded."""

import asyncio

import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.files import PublishBlob, PublishCheckpoint
from titan.api.runs import SubmitRun
from titan.errors import Conflict
from titan.files.fileset import manifest_of
from titan.master.access.blobs import BlobAccess
from titan.master.access.worker_access import WorkerGuard
from titan.security.permissions import SUBMIT, Principal
from titan.spec.manifest import FileEntry
from titan.spec.worker_policy import WorkerPolicy
from titan.wire.handler import Refusing
from titan.wire.messages import AttemptEnded


async def test_a_digest_cannot_be_claimed_before_another_namespace_uploads_it():
    machine = MachineDriver()
    machine.state.namespaces["b"] = 1
    access = BlobAccess(machine, catch_up=lambda: asyncio.sleep(0))
    command = SubmitRun(run="r", name="r", jobs=(job("a"),), bundle="ab" * 32)
    with pytest.raises(Conflict, match="upload it first"):
        await access.check_command(command, Principal("ann", frozenset({SUBMIT}), "token"))


class Session(Refusing):
    def __init__(self):
        self.notes = asyncio.Queue()

    def on_note(self, connection, message):
        self.notes.put_nowait(message)


async def test_a_limited_worker_refers_to_a_foreign_blob_only_after_uploading_it():
    machine, digest, session = MachineDriver(), "ab" * 32, Session()
    machine.state.namespaces["b"] = 1
    access = BlobAccess(machine, catch_up=lambda: asyncio.sleep(0))
    policy = WorkerPolicy(namespaces=("a",))
    worker = Principal("worker w", frozenset(), "certificate", worker="w", policy=policy)
    guard = WorkerGuard(session, worker, access)
    manifest = manifest_of([FileEntry("f", digest, 1, 0o644)])
    checkpoint = PublishCheckpoint(attempt=1, manifest=manifest, taken_ms=1)
    result = AttemptEnded(attempt=1, exit_code=0, artifacts=manifest)

    machine.do(PublishBlob(digest=digest, size=1, holders=("m",), uploader="somebody in b"))
    with pytest.raises(Conflict, match="upload it first"):
        await access.check_command(checkpoint, worker)
    guard.on_note(None, result)
    refused = await session.notes.get()
    assert (refused.exit_code, refused.artifacts) == (1, None)

    machine.do(PublishBlob(digest=digest, size=1, holders=("m",), uploader=access.uploader(worker)))
    await access.check_command(checkpoint, worker)
    guard.on_note(None, result)
    assert await session.notes.get() == result
