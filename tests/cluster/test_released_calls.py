"""The calls that release 0.6.0 has queued in edition 1 still run."""

from __future__ import annotations

import base64
import json
import sys
from pathlib import Path

import msgspec
import pytest

from tests.cluster.cluster import Cluster
from titan.api.runs import SubmitRun
from titan.ids import new_run_id
from titan.project.bundle import bundle_files
from titan.sdk import sending
from titan.sdk.async_client import AsyncClient
from titan.sdk.caller import owner
from titan.spec.model import JobSpec

FOLDER = Path(__file__).with_name("released_calls")
RESULTS = {
    "price-1": 20,  # carries a changed global
    "each.map-3": [10, 20],  # carries it to the calls of a map, whose options have older names
    "region-4": "north",  # expects an environment variable
    "greet-6": "hello",  # imports the script
    "third-9": "0.333",  # inherits the context of `decimal`
    "total": "tuple 1.5",  # has arguments without pickle
}
OF_BYTECODE = {
    "double-7": 8,
    "parent-8": "nested",  # holds a task with the option `detached`
}


@pytest.mark.cluster
async def test_queued_calls_of_edition_1_give_their_results(shared: Cluster) -> None:
    expected = RESULTS | (OF_BYTECODE if sys.version_info[:2] == (3, 11) else {})
    recorded = json.loads((FOLDER / "jobs.json").read_text())
    jobs = [
        msgspec.msgpack.decode(base64.b64decode(recorded[name]), type=JobSpec)
        for name in ("counts-2", *expected)
    ]
    assert {job.edition for job in jobs} == {1}
    files: dict[str, Path | bytes] = {name: FOLDER / name for name in ("program.py", "shop.py")}
    files["pyproject.toml"] = b"[tool.titan]\nedition = 1\n"
    async with AsyncClient(shared.addresses) as client:
        with bundle_files(files) as project:
            bundle, _ = await client._session.put_project(project)
        run = SubmitRun(
            run=new_run_id(), name="released", jobs=tuple(jobs), bundle=bundle, owner=owner()
        )
        await sending.start_run(client._session, run)
        found = await client._session.results.values(run.run, list(expected), timeout=60)
    assert found == expected
