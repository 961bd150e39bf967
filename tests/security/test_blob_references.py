"""A command cannot refer to a file that its sender has not uploaded."""

import asyncio

import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.runs import SubmitRun
from titan.errors import Conflict
from titan.master.blobs.access import BlobAccess
from titan.security.permissions import SUBMIT, Principal


async def test_a_digest_cannot_be_claimed_before_another_namespace_uploads_it():
    machine = MachineDriver()
    machine.state.namespaces["b"] = 1
    access = BlobAccess(machine, catch_up=lambda: asyncio.sleep(0))
    command = SubmitRun(run="r", name="r", jobs=(job("a"),), bundle="ab" * 32)
    with pytest.raises(Conflict, match="upload it first"):
        await access.check_command(command, Principal("ann", frozenset({SUBMIT}), "token"))
