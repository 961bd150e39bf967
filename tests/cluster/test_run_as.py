"""`titan worker --run-as`: jobs are another user, who reaches nothing of the worker's."""

import asyncio
import json
import os
import pwd
import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.cluster.test_safe_cluster import Machines
from tests.exec.other_users import needs_open_checkout
from titan.errors import UserError
from titan.exec.host.job_user import JobUser
from titan.master.leader.fleet_status import without_harmless
from titan.spec.worker_policy import WorkerPolicy
from titan.wire.messages import Heartbeat, OwnTrouble
from titan.wire.own_troubles import SHARED_USER

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

SPY = """
id -un
for file in $1/tls/* $1/outbox $1/logs $1/private $1/bundles $1 $1/work; do
  if [ -d $file ]; then ls $file; else cat $file; fi > /dev/null 2>&1 && echo reads $file
done
cat /proc/[0-9]*/environ /proc/[0-9]*/cwd/mine 2> /dev/null | tr '\\0' '\\n' | grep -a OF_ANOTHER
echo looked
"""
WORKS = """
[ -f $TITAN_CHECKPOINT_DIR/half ] || { echo 1 > $TITAN_CHECKPOINT_DIR/half; exit 1; }
cat input.txt > left.txt; echo "[7]" > $TITAN_OUTPUT; mkdir -m 0 closed; cat $TMPDIR/../cwd/left.txt
"""
PIPELINE = """
name: p
jobs:
  - {id: other, command: "echo OF_ANOTHER > mine; sleep 60", env: {KEY: OF_ANOTHER}}
  - {id: spy, file: spy.sh, args: [WORKER], delay: 1}
  - {id: works, file: works.sh, retries: 1, artifacts: {out: [left.txt]}}
"""


def why_not():
    if os.geteuid() != 0:
        return "only root can run jobs as somebody else"
    return "" if any(one.pw_name == "nobody" for one in pwd.getpwall()) else "no user nobody"


@pytest.mark.skipif(bool(why_not()), reason=why_not())
@needs_open_checkout
async def test_jobs_and_calls_of_another_user_keep_to_themselves():
    with tempfile.TemporaryDirectory() as name:  # pytest's own folders are closed to others
        folder = Path(name)
        folder.chmod(0o755)
        machines = Machines(folder)
        try:
            at = await machines.found("--run-as", "nobody", "--slots", "4")
            await keeps_to_itself(machines, folder, at)
            await shares_by_authority(machines, folder, at)
        finally:
            await machines.stop()


TASKS = """
import os
from titan.errors import Conflict
from titan.sdk import TitanClient, task

def load():
    return []

def use(token):
    os.environ["TITAN_JOB_TOKEN"] = token
    try:
        with TitanClient() as client:
            return client.runs.get(os.environ["TITAN_RUN_ID"]).state
    except Conflict as error:
        return error.reason

@task(setup=load, keep_warm="10m", retries=0)
def try_tokens():
    tokens = try_tokens.setup_result()
    tokens.append(os.environ["TITAN_JOB_TOKEN"])
    return [use(token) for token in tokens]
"""
CALLER = """
import sys
from tasks import try_tokens
from titan.sdk import TitanClient, pipeline

with TitanClient() as client:
    for name in sys.argv[1:]:
        with pipeline(name) as graph:
            tried = try_tokens()
        print(*client.submit_pipeline(graph).result(tried))
"""


async def shares_by_authority(machines, folder, at):
    """A warm process serves one user's runs of one pipeline, and the tokens that it keeps are dead."""
    (project := folder / "calls").mkdir()
    (project / "tasks.py").write_text(TASKS)
    (project / "caller.py").write_text(CALLER)
    token = (await machines.titan("tokens", "create", "admin", *at))[1].strip()
    login = ("login", at[1], "--token", token, "--name", "bob")
    assert (await machines.titan(*login, person="bob"))[0] == 0

    async def run(person, *pipelines):
        env = machines.env | {"XDG_CONFIG_HOME": str(folder / person), "TITAN_MASTERS": at[1]}
        argv = [sys.executable, "caller.py", *pipelines]
        out = await asyncio.to_thread(
            subprocess.check_output, argv, cwd=project, env=env, text=True
        )
        return out.splitlines()

    assert await run("ann", "p", "q") == ["RUNNING", "RUNNING"]
    assert await run("bob", "p") == ["RUNNING"]
    assert await run("ann", "p") == ["attempt_not_live RUNNING"]


async def keeps_to_itself(machines, folder, at):
    project = folder / "project"
    project.mkdir()
    (project / "spy.sh").write_text(SPY)
    (project / "works.sh").write_text(WORKS)
    (project / "input.txt").write_text("given\n")
    (project / "p.yaml").write_text(PIPELINE.replace("WORKER", str(folder / "w1")))
    code, said = await machines.titan("deploy", str(project / "p.yaml"), "--json", *at)
    assert code == 0, said
    run = json.loads(said)["run"]
    await machines.until("status", "spy", *at, says="COMPLETED")
    assert (await machines.titan("logs", "spy", *at))[1].split("\n") == ["nobody", "looked", ""]
    await machines.until("status", "works", *at, says="COMPLETED")
    assert "given" in (await machines.titan("logs", "works", *at))[1]
    jobs = json.loads((await machines.titan("jobs", run, "--json", *at))[1])
    assert {job["id"]: job["attempts"] for job in jobs} == {"other": 1, "spy": 1, "works": 2}
    assert "left.txt" in (await machines.titan("artifacts", "list", run, *at))[1]
    assert (await machines.titan("cancel", run, *at))[0] == 0
    await machines.until("status", "other", *at, says="CANCELLED")


@pytest.mark.parametrize(
    ("namespaces", "policy", "is_reported"),
    [
        ((), None, False),
        (("a",), None, True),
        (("a",), WorkerPolicy(requires_isolation=True), False),
        (("a", "b"), WorkerPolicy(namespaces=("a",)), False),
        (("a", "b"), WorkerPolicy(namespaces=("a", "b")), True),
    ],
)
def test_a_shared_user_matters_only_with_plain_jobs_of_several_namespaces(
    namespaces, policy, is_reported
):
    state = SimpleNamespace(workers={"w": SimpleNamespace(policy=policy)}, namespaces=namespaces)
    beat = Heartbeat(troubles=(OwnTrouble(kind=SHARED_USER, about="w", what=""),))
    assert bool(without_harmless(beat, state, "w").troubles) == is_reported


def test_a_worker_that_cannot_become_another_user_says_why(monkeypatch):
    with pytest.raises(UserError, match="no user 'who-is-that'"):
        JobUser.find("who-is-that")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(UserError, match="only root can run jobs as nobody"):
        JobUser.find("nobody")
