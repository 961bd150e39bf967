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
client.secrets.set("TOKEN", "a very secret token")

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
    (job,) = client.jobs.list(run)
    kept = len(client.runs.artifacts(run)) if state == "COMPLETED" else None
    found[kind] = [kept, job.attempts]
print(json.dumps(found))
"""
# How many files a call keeps, or None if it fails. The first rewrites one with its content.
KEPT = {"scratch": 1, "new": 1, "many": 1001, "changed": None, "above": None, "secret": None}
DECLARED = {"out": ["new"], "optional": True}
WAYS = [
    ("detached", {}),
    ("detached", {"isolated": True}),
    ("detached", {"calls_per_process": 4}),
    ("detached", {"batch": 4}),
    ("detached", {"artifacts": DECLARED}),
    ("detached", {"artifacts": DECLARED, "isolated": True}),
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


FILES = """
import json, tempfile
from titan.sdk import TitanClient

def files_of(run):
    paths = TitanClient().artifacts.download(run, to=tempfile.mkdtemp())
    return {one.name: one.read_text() for one in paths}
"""
SHARING = """
import subprocess, time
from pathlib import Path
from titan.sdk import task

@task(detach=True, batch=4)
def export(numbers, *, secret=""):
    Path("export").write_text(" ".join(map(str, numbers)) + secret)
    time.sleep(0.05)
    return [" ".join(map(str, numbers))] * len(numbers)

@task(detach=True, calls_per_process=4)
def write(number, how, meeting):
    def meet(place):
        Path(meeting, f"{place}-{number}").touch()
        while len([*Path(meeting).glob(f"{place}-*")]) < 3:
            time.sleep(0.01)

    meet("start")
    if how == "subprocess":
        subprocess.run(f"echo {number} > {number}", shell=True, check=True)
        return meet("written")
    with open(f"{number}.part" if how == "own" else "same", "w") as file:
        print("first", file=file, flush=True)
        meet("written")
        time.sleep(0.3 * number)
        print(number, file=file)
    if how == "own":
        Path(file.name).rename(str(number))
        assert number != 1
"""


async def test_each_call_keeps_the_files_of_its_batch(shared, tmp_path):
    main = """
from tasks import export
calls = [export.submit(number) for number in range(12)]
found = [[call.result(), files_of(call.run_id)] for call in calls]
calls = [export.submit(number, secret="hunter2-of-env") for number in range(6)]
print(json.dumps([found, ["sealed" in str(call.exception()) for call in calls]]))
"""
    files = {"main.py": FILES + main, "tasks.py": SHARING, ".env": "PASSWORD=hunter2-of-env"}
    found, failed = (await run_main(shared, tmp_path, PYPROJECT | files)).value
    assert [kept for _, kept in found] == [{"export": batch} for batch, _ in found]
    assert any(" " in batch for batch, _ in found)
    assert all(failed)


async def test_an_overlapping_call_keeps_only_whole_files_of_its_own(shared, tmp_path):
    main = """
from tasks import write
found = {}
for how in "own", "same", "subprocess":
    meeting = tempfile.mkdtemp()
    calls = [write.submit(number, how, meeting) for number in range(3)]
    found[how] = [[bool(call.exception()), files_of(call.run_id)] for call in calls]
print(json.dumps(found))
"""
    files = PYPROJECT | {"main.py": FILES + main, "tasks.py": SHARING}
    found = (await run_main(shared, tmp_path, files)).value
    assert found["own"] == [[n == 1, {str(n): f"first\n{n}\n"}] for n in range(3)]
    assert found["same"] == found["subprocess"] == [[True, {}]] * 3


async def test_inputs_are_no_writes(shared, tmp_path):
    tasks = """
from pathlib import Path

def copy():
    Path("a").write_text(Path("cursor").read_text())
    Path("b").write_text("b")
"""
    pipeline = """
jobs:
  - {id: make, command: echo 1 | tee cursor given, artifacts: {out: [cursor, given]}}
  - {id: plain, function: "tasks.py:copy", depends_on: make, artifacts: {in: ["make:**"]}}
  - {id: out, function: "tasks.py:copy", depends_on: make, artifacts: {in: ["make:**"], out: [a]}}
"""
    main = """
client = TitanClient()
client.pipelines.set("copy", "p.yaml")
state = client.runs.wait(run := client.pipelines.run("copy").id)
print(json.dumps([state, sorted(f"{one.job}:{one.path}" for one in client.runs.artifacts(run))]))
"""
    files = {"main.py": FILES + main, "tasks.py": tasks, "p.yaml": pipeline, "cursor": "0"}
    kept = ["make:cursor", "make:given", "out:a", "out:b", "plain:a", "plain:b"]
    assert (await run_main(shared, tmp_path, PYPROJECT | files)).value == ["COMPLETED", kept]


async def test_only_a_credential_makes_a_file_private(shared, tmp_path):
    tasks = """
from pathlib import Path
from titan.sdk import task

@task(detach=True)
def export(text, crashes):
    Path("export.csv").write_text(text)
    assert not crashes
"""
    main = """
import subprocess, sys
from pathlib import Path
from tasks import export

def fetched(run):
    command = [sys.executable, "-m", "titan", "artifacts", "get", run]
    subprocess.run(command, cwd=(to := tempfile.mkdtemp()), check=True)
    return next(Path(to).rglob("export.csv")).read_text()

runs = []
for one in ("Acme Documents Ltd", False), ("hunter2", False), ("a hunter2", True):
    (call := export.submit(*one)).exception()
    runs.append(call.run_id)
print(json.dumps([[TitanClient().jobs.get("export", run=run).reason, fetched(run)] for run in runs]))
"""
    env = "COMPANY=Acme Documents Ltd\nSMTP_PASSWORD=hunter2\n"
    files = PYPROJECT | {"main.py": FILES + main, "tasks.py": tasks, ".env": env}
    reasons, texts = zip(*(await run_main(shared, tmp_path, files)).value, strict=True)
    assert texts == ("Acme Documents Ltd", "hunter2", "a hunter2")
    assert ["SMTP_PASSWORD of .env" in one for one in reasons] == [False, True, True]
    assert "AssertionError" in reasons[2]
