"""Which requests everyday commands send. Over a real network, each one that waits is a round trip."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import subprocess
import sys

import pytest

from titan.api.runs import SubmitRun
from titan.errors import Conflict
from titan.ids import new_run_id
from titan.sdk import AsyncClient
from titan.spec.model import JobSpec

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

COUNTING = """
import collections, json, sys
from titan.cli.main import run
from titan.wire.connection import Connection
from titan.wire.framing import Kind
from titan.wire.messages import decode

sent, send = collections.Counter(), Connection.send_frame

def counted(self, kind, ident, payload=b""):
    if kind in (Kind.HELLO, Kind.CALL, Kind.OPEN):
        sent[type(decode(payload)).__name__] += 1
    send(self, kind, ident, payload)

Connection.send_frame = counted
assert run(sys.argv[1:]) == 0
del sent["ExplainJob"]  # beside the rest, and only if the job is slow to start
print(json.dumps(sent))
"""


async def test_commands_ask_nothing_twice(single, tmp_path):
    (project := tmp_path / "project").mkdir()
    env = {**os.environ, "TITAN_MASTERS": ",".join(single.addresses)}

    async def requests_of(*words, cwd=project):
        argv = [sys.executable, "-c", COUNTING, *words]
        out = await asyncio.to_thread(subprocess.check_output, argv, cwd=cwd, env=env)
        return json.loads(out.splitlines()[-1])

    for number in range(200):  # about 25 parts
        (project / f"f{number}").write_bytes(os.urandom(10_000))
    sent = await requests_of("run", "--", "echo", "hello")
    assert sent["PutBlob"] <= 3
    assert (sent["BlobMissing"], sent["BlobOffset"]) == (1, 1)
    (small := tmp_path / "small").mkdir()
    (small / "f").write_text("old")
    await requests_of("run", "--", "grep", "old", "f", cwd=small)
    sent = await requests_of("run", "--", "grep", "old", "f", cwd=small)
    assert (sent["Write"], "PutBlob" in sent) == (1, False)
    sent = await requests_of("run", "--no-files", "--", "echo", "hello")
    assert sent == {"Hello": 1, "Write": 1, "WatchRun": 1, "ReadLog": 1}
    assert await requests_of("status") == {"Hello": 1, "GetCluster": 1, "Read": 4}
    assert await requests_of("logs", "echo") == {"Hello": 1, "Read": 2, "ReadLog": 1}


async def test_a_write_waits_for_the_blobs_that_it_needs(shared, tmp_path):
    (file := tmp_path / "f").write_bytes(os.urandom(100))
    needs = (hashlib.sha256(file.read_bytes()).hexdigest(),)
    command = SubmitRun(run=new_run_id(), name="r", jobs=(JobSpec(id="j", argv=(b"true",)),))
    async with AsyncClient(shared.addresses) as client:
        with pytest.raises(Conflict) as refused:
            await client._session.write(command, needs=needs)
        assert (refused.value.reason, await client.runs.list()) == ("unknown_blob", [])
        await client._session.blobs.put_file(file)
        await client._session.write(command, needs=needs)
        assert await client.runs.wait(command.run) == "COMPLETED"
