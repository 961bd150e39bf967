"""Released clients refuse unknown fields in a declaration, so they get it without the newer ones."""

import msgspec
import pytest

from tests.fsm.driver import job
from titan.api.code import CodeView, GetCode
from titan.api.jobs import GetJobSpec
from titan.api.pipelines import GetPipeline, PipelineView, SavePipeline
from titan.api.runs import SubmitRun
from titan.api.services import GetServiceStatus, ServiceStatus
from titan.ids import new_run_id
from titan.spec.model import Concurrency, JobSpec
from titan.wire.messages import Read

pytestmark = pytest.mark.cluster

LISTEN = """
import os, socket
server = socket.create_server(("127.0.0.1", int(os.environ["TITAN_PORT"])))
while True:
    server.accept()[0].close()
"""
SERVICE = """
name: model
jobs:
  - id: api
    type: service
    command: python3 listen.py
    port: 0
    replicas: {min: 0, max: 1, idle_after: 10m}
"""


async def test_only_a_client_that_knows_a_field_gets_it(shared, tmp_path):
    client, run = shared.client, new_run_id()
    limit = Concurrency(key="k", limit=1, counts="running")
    jobs = (job("a", concurrency=(limit,), delay_ms=3_600_000),)
    await client._session.write(SubmitRun(run=run, name="limited", jobs=jobs))
    await client._session.write(SavePipeline(name="limited", jobs=jobs))
    (tmp_path / "listen.py").write_text(LISTEN)
    (tmp_path / "model.yaml").write_text(SERVICE)
    deploy = (await client.services.deploy(tmp_path / "model.yaml")).id
    for query, view, field in (
        (GetJobSpec(run=run, job="a"), JobSpec, b"counts"),
        (GetCode(run=run, with_jobs=True), CodeView, b"counts"),
        (GetPipeline(name="limited"), PipelineView, b"counts"),
        (GetJobSpec(run=deploy, job="api"), JobSpec, b"idle_ms"),
        (GetServiceStatus(name="api"), ServiceStatus, b"idle_ms"),
    ):
        # No field of a declaration is newer than the floor yet, so this reader claims to be older.
        as_released = await client._session.transport.call(
            Read(query=msgspec.msgpack.encode(query), knows=10)
        )
        assert field not in as_released.value, query
        assert field in msgspec.msgpack.encode(await client._session.read(query, view)), query
