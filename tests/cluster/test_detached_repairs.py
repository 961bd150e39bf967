"""Detached calls in lists and repairs. See `tests/contract/test_detached_calls.py`."""

import subprocess
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, titan
from tests.contract import test_detached_calls as contract
from tests.contract.programs import PYPROJECT, run_main, write_files

pytestmark = pytest.mark.cluster


async def test_a_repair_gives_the_same_id_a_result(shared: Cluster, tmp_path: Path) -> None:
    main = """
import subprocess
bad, good = answer.options(idempotency_key="k").submit(""), answer.submit("a")
concurrent.futures.wait([bad, good])
client.runs.repair(pipeline="answer")
assert error_of(client.future(bad.id).result) == "Refused"
Path("tasks.py").write_text(Path("tasks.py").read_text().replace("raise Refused(7)", "text = 'b'"))
rerun = subprocess.getstatusoutput(f"{sys.executable} -m titan rerun {bad.id} --code .")
assert rerun[0] == 0, rerun
assert client.future(bad.id).result() == Reply("b")
print(json.dumps([len(client.jobs.get("answer", run=call.run_id).history) for call in (bad, good)]))
"""
    assert await contract.run(shared, tmp_path, main) == [3, 1]


SEND = """
from titan.sdk import task

@task(detach=True)
def send():
    return BODY

@task(detach=True)
def nested():
    return send.submit().run_id
"""
CALLS = """
import json
from tasks import nested, send
from titan.sdk import TitanClient
runs = [send.submit().run_id, nested.submit().result()]
print(json.dumps([run for run in runs if TitanClient().runs.wait(run) == "FAILED"]))
"""


async def test_new_code_reaches_only_the_calls_of_its_project(
    shared: Cluster, tmp_path: Path
) -> None:
    files = PYPROJECT | {"main.py": CALLS, "tasks.py": SEND.replace("BODY", "1 / 0")}
    for name in "own", "clone":
        for git in ("init", "-q", name), ("-C", name, "remote", "add", "origin", "git.invalid:a"):
            subprocess.run(["git", *git], cwd=tmp_path, check=True)  # noqa: ASYNC221
    own, other = [(await run_main(shared, tmp_path / it, files)).value for it in ("own", "other")]
    write_files(tmp_path / "clone", files | {"tasks.py": SEND.replace("BODY", "1")})

    async def repaired(*words: str) -> tuple[int, list[str], bool]:
        env = {"TITAN_MASTERS": ",".join(shared.addresses)}
        words = ("repair", "--task", "send", "--code", ".", *words)
        code, _, err = await titan(*words, cwd=tmp_path / "clone", env=env)
        states = [await shared.client.runs.wait(run) for run in (*own, *other)]
        return code, states, str(tmp_path / "other") in err

    assert await repaired() == (2, ["COMPLETED"] * 2 + ["FAILED"] * 2, True)
    label = f"titan/project={tmp_path / 'other'}"
    assert await repaired("--label", label) == (0, ["COMPLETED"] * 4, False)
