"""`@task(retry_on=[…])` retries only the listed exceptions."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from titan.errors import UserError
from titan.sdk import task

SCRIPT = """
import json, os, sys
from titan.sdk import TitanClient, pipeline, task

class Busy(Exception): ...

@task(retries=1, retry_backoff="1ms", retry_on=[ConnectionError, Busy])
def fail(kind: str) -> None:
    if kind == "crash":
        os._exit(9)
    raise {"subclass": ConnectionResetError, "own": Busy, "base": OSError}[kind]("no")

if __name__ == "__main__":
    with pipeline("retry-on") as graph:
        nodes = [fail.node(kind) for kind in ("subclass", "own", "crash", "base")]
        nodes += [fail.options(isolated=True).node(kind) for kind in ("own", "base")]
    with TitanClient(sys.argv[1]) as client:
        run, found = graph.submit(client), []
        for node in nodes:
            try:
                run.result(node, timeout=60)
            except Exception as error:
                job = client.jobs.get(node.id, run.id)
                kind = type(error.exception).__name__
                found.append([job.state, job.attempts, kind, kind in job.reason])
        print(json.dumps(found))
"""


@pytest.mark.cluster
def test_an_exception_that_is_not_listed_fails_the_call_at_once(shared, tmp_path):
    (tmp_path / "main.py").write_text(SCRIPT)
    command = [sys.executable, "main.py", ",".join(shared.addresses)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == [
        ["DEAD", 2, "ConnectionResetError", True],
        ["DEAD", 2, "Busy", True],
        ["DEAD", 2, "NoneType", False],
        ["FAILED", 1, "OSError", True],
        ["DEAD", 2, "Busy", True],
        ["FAILED", 1, "OSError", True],
    ]


@pytest.mark.parametrize("given", [[], ["ValueError"], [ValueError()], [int], 3, "ValueError"])
def test_retry_on_takes_only_exception_classes(given):
    with pytest.raises(UserError, match="retry_on"):
        task(retry_on=given)(lambda: None)
