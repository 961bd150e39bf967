"""`titan worker --run-as`: jobs are another user, who reaches nothing of the worker's."""

import json
import os
from types import SimpleNamespace

import pytest

from tests.cluster.cluster import wait_until
from titan.errors import UserError
from titan.exec.host.job_user import JobUser
from titan.exec.host.namespace_users import user_troubles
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


async def test_a_warm_process_serves_one_users_pipeline_and_its_old_tokens_are_dead(
    secure_run_as, tmp_path
):
    (tmp_path / "tasks.py").write_text(TASKS)
    (tmp_path / "caller.py").write_text(CALLER)

    async def run(user, *pipelines):
        code, out, err = await secure_run_as.titan(user, "caller.py", *pipelines, cwd=tmp_path)
        assert code == 0, err
        return out.splitlines()

    assert await run("ann", "p", "q") == ["RUNNING", "RUNNING"]
    assert await run("bob", "p") == ["RUNNING"]
    assert await run("ann", "p") == ["attempt_not_live RUNNING"]


async def test_a_job_reads_nothing_of_its_worker_or_of_another_job(secure_run_as, tmp_path):
    async def titan(*words):
        code, out, err = await secure_run_as.titan("admin", *words, namespace="default")
        assert code == 0, err
        return out

    async def wait_for(job, state):
        async with secure_run_as.client("admin", namespace="default") as client:
            await wait_until(
                lambda: client.jobs.get(job, run=run),
                lambda view: view.state == state,
                timeout_s=30,
            )

    (tmp_path / "spy.sh").write_text(SPY)
    (tmp_path / "works.sh").write_text(WORKS)
    (tmp_path / "input.txt").write_text("given\n")
    worker = secure_run_as.folder / "worker"
    (tmp_path / "p.yaml").write_text(PIPELINE.replace("WORKER", str(worker)))
    run = json.loads(await titan("deploy", str(tmp_path / "p.yaml"), "--json"))["run"]
    await wait_for("spy", "COMPLETED")
    assert (await titan("logs", "spy")).split("\n") == ["nobody", "looked", ""]
    await wait_for("works", "COMPLETED")
    assert "given" in await titan("logs", "works")
    jobs = json.loads(await titan("jobs", run, "--json"))
    assert {job["id"]: job["attempts"] for job in jobs} == {"other": 1, "spy": 1, "works": 2}
    assert "left.txt" in await titan("artifacts", "list", run)
    await titan("cancel", run)
    await wait_for("other", "CANCELLED")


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


@pytest.mark.parametrize("is_secure", [False, True])
def test_a_worker_without_job_users_reports_that_to_a_secure_cluster(is_secure):
    troubles = dict(user_troubles(None, python="", is_secure=is_secure))
    assert (SHARED_USER in troubles) == is_secure


def test_a_worker_that_cannot_become_another_user_says_why(monkeypatch):
    with pytest.raises(UserError, match="no user 'who-is-that'"):
        JobUser.find("who-is-that")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(UserError, match="only root can run jobs as nobody"):
        JobUser.find("nobody")
