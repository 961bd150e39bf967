"""A call that nobody attends keeps what it writes, or fails."""

from __future__ import annotations

import pytest

from tests.contract.programs import PYPROJECT, run_main

pytestmark = pytest.mark.cluster

TASKS = """
import os
from pathlib import Path
from titan.sdk import task

def write(kind):
    if kind == "scratch":
        Path("scratch").write_text("x")
        Path("scratch").unlink()
        Path("cursor").write_text("0")
    elif kind == "many":
        Path("many").mkdir(exist_ok=True)
        for number in range(1001):
            Path(f"many/{number}").touch()
    else:
        name = {"changed": "cursor", "above": "../above"}.get(kind, kind)
        Path(name).write_text(os.environ["TOKEN"] if kind == "secret" else "new")

@task(secrets=["TOKEN"], retries=1, **OPTIONS)
def save(kind: PARAMETER):
    BODY
"""
PLAIN = TASKS.replace("PARAMETER", "str").replace("BODY", "write(kind)")
BATCHED = TASKS.replace("PARAMETER", "list[str]").replace("BODY", "return [*map(write, kind)]")
MAIN = """
import json
from titan.sdk import TitanClient, pipeline
from tasks import save

client, found = TitanClient(), {}
client.set_secret("TOKEN", "a very secret token")

def detached(kind):
    return save.options(detach=True).submit(kind).run_id

def deployed(kind):
    client.pipelines.set("save", save)
    return client.pipelines.run("save", parameters={"kind": kind}).id

def graph(kind):
    with pipeline("graph") as made:
        save(kind)
    client.pipelines.set("graph", made)
    return client.pipelines.run("graph").id

for kind in KINDS:
    state = client.runs.wait(run := START(kind))
    (job,) = client.list_jobs(run)
    kept = len(client.runs.artifacts(run)) if state == "COMPLETED" else None
    found[kind] = [kept, job.attempts]
print(json.dumps(found))
"""
# How many files a call keeps, or None if it fails. The first rewrites one with its content.
KEPT = {"scratch": 1, "new": 1, "many": 1001, "changed": None, "above": None, "secret": None}
WAYS = [
    ("detached", {}),
    ("detached", {"isolated": True}),
    ("detached", {"calls_per_process": 4}),
    ("detached", {"batch": 4}),
    ("deployed", {}),
    ("deployed", {"calls_per_process": 4}),
    ("graph", {}),
]


@pytest.mark.parametrize(("start", "options"), WAYS, ids=str)
async def test_a_write_is_kept_or_fails_its_call(shared, tmp_path, start, options):
    tasks = (BATCHED if "batch" in options else PLAIN).replace("OPTIONS", repr(options))
    main = MAIN.replace("START", start).replace("KINDS", repr([*KEPT]))
    files = PYPROJECT | {"main.py": main, "tasks.py": tasks, "cursor": "0"}
    found = (await run_main(shared, tmp_path, files)).value
    assert {kind: kept for kind, (kept, _) in found.items()} == KEPT
    assert {attempts for _, attempts in found.values()} == {1}
