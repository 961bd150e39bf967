"""On a real secure cluster, only the jobs of admins run where they could read a master's data."""

from __future__ import annotations

import json
import re
import tempfile

import pytest

from tests.cluster import forks
from tests.cluster.cluster import Member, wait_until
from tests.cluster.secure import running_securely
from tests.exec.engines import needs_bubblewrap
from tests.exec.other_users import why_no_job_users
from titan.cli.local import quiet_ports
from titan.master.providers.local import end_launched

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(150)]
needs_job_users = pytest.mark.skipif(bool(why_no_job_users()), reason=why_no_job_users())


@pytest.fixture(autouse=True, scope="module")
def on_one_machine():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(forks.ONE_MACHINE, "1")
        yield


async def submit(secure, user, folder, command, **fields):
    pipeline = {"jobs": [{"id": "peek", "command": command, "retries": 0, **fields}]}
    (folder / "peek.yaml").write_text(json.dumps(pipeline))
    code, out, err = await secure.titan(user, "run", "peek.yaml", "--detach", cwd=folder)
    assert code == 0, err
    return re.search(r"r-\w+", out)[0]


async def why(secure, run):
    code, out, err = await secure.titan("admin", "why", run, "peek", "--json")
    assert code == 0, err
    found = json.loads(out)
    return found[0] if isinstance(found, list) else found


async def outcome(secure, run):
    """How the job has ended, or `admins` if it waits for that reason."""

    async def look():
        found = await why(secure, run)
        return found["code"] if found["state"].lower() == "pending" else found["state"].lower()

    return await wait_until(look, ("admins", "completed", "failed").__contains__, timeout_s=60)


async def peek(secure, user, folder, **fields):
    """The job completes only if it can read the key ring."""
    command = f"grep -q authority {secure.folder}/master/keyring.json"
    return await outcome(secure, await submit(secure, user, folder, command, **fields))


async def until_running(secure, run):
    async def state():
        return (await why(secure, run))["state"].lower()

    await wait_until(state, "running".__eq__, timeout_s=60)


async def as_admin(secure, *words):
    code, out, err = await secure.titan("admin", *words, namespace="default")
    assert code == 0, err
    return out


async def test_a_submitters_job_cannot_read_the_key_ring(secure, tmp_path):
    assert await peek(secure, "ann", tmp_path) == "admins"
    assert await peek(secure, "admin", tmp_path) == "completed"
    assert "only the work of admins" in await as_admin(secure, "workers")


async def test_work_starts_with_a_promotion_and_stops_with_a_demotion(secure, tmp_path):
    await secure.add_user("cleo", namespaces=["red"], role="operator")
    run = await submit(secure, "cleo", tmp_path, "sleep 600")
    assert await outcome(secure, run) == "admins"
    await as_admin(secure, "users", "set", "cleo", "--role", "admin", "--in-namespace", "")
    await until_running(secure, run)
    await as_admin(secure, "users", "set", "cleo", "--role", "submitter", "--in-namespace", "red")
    assert await outcome(secure, run) == "admins"


async def test_an_operator_cannot_exec_in_an_admins_job(secure, tmp_path):
    await secure.add_user("olga", namespaces=["red"], role="operator")
    run = await submit(secure, "admin", tmp_path, "sleep 600")
    await until_running(secure, run)
    code, _, err = await secure.titan("olga", "exec", run, "peek", "--", "true")
    assert (bool(code), "only admins" in err) == (True, True), err
    assert (await secure.titan("admin", "exec", run, "peek", "--", "true"))[0] == 0


@pytest.fixture
def shown():
    """A cluster whose sandboxes see the folder that happens to hold the master's data."""
    with tempfile.TemporaryDirectory() as name, pytest.MonkeyPatch.context() as patch:
        patch.setattr(tempfile, "tempdir", name)
        with running_securely("--sandbox-bind", name) as secure:
            yield secure


@needs_bubblewrap
async def test_a_sandbox_is_no_exception_because_it_can_show_the_key_ring(shown, tmp_path):
    assert await peek(shown, "admin", tmp_path, isolation="sandbox") == "completed"
    assert await peek(shown, "ann", tmp_path, isolation="sandbox") == "admins"


@pytest.fixture
def pooled(request, monkeypatch):
    """A cluster with a local pool whose jobs run as this user, if root starts it."""
    monkeypatch.setenv("TITAN_RUN_AS", request.param)
    with running_securely() as made:
        yield made


@pytest.mark.parametrize(
    ("pooled", "ends"),
    [("root", "admins"), pytest.param("nobody", "failed", marks=needs_job_users)],
    indirect=["pooled"],
)
async def test_a_local_pool_runs_a_submitters_job_only_as_another_user(pooled, ends, tmp_path):
    await as_admin(pooled, "pools", "set", "here", "--tag", "POOL")
    try:
        assert await peek(pooled, "ann", tmp_path, worker_tags=["POOL"]) == ends
    finally:
        end_launched(pooled.folder / "master")


@pytest.fixture
def apart(monkeypatch):
    """A cluster whose first master is on another machine than its worker."""
    monkeypatch.delenv(forks.ONE_MACHINE)
    with running_securely() as made:
        monkeypatch.setenv(forks.ONE_MACHINE, "1")
        yield made


async def test_a_master_that_joins_beside_a_worker_ends_the_jobs_of_submitters(apart, tmp_path):
    runs = {user: await submit(apart, user, tmp_path, "sleep 600") for user in ("ann", "admin")}
    for run in runs.values():
        await until_running(apart, run)
    token = re.search(r"titan-join-\S+", await as_admin(apart, "tokens", "create", "master"))[0]
    address, http = (f"127.0.0.1:{port}" for port in quiet_ports(1)[0])
    words = ["master", "--tls", "--data", str(apart.folder / "second"), "--listen", address]
    words += ["--http", http, "--join", apart.address, "--token", token]
    apart.members.insert(0, Member("second", words, log=apart.folder / "second.log"))
    apart.members[0].start()
    assert await outcome(apart, runs["ann"]) == "admins"
    async with apart.client("admin") as admin:
        (job,) = await admin.jobs.list(runs["admin"])
    assert (job.state.lower(), job.attempts) == ("running", 1)
