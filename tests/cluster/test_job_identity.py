"""On a safe cluster a job speaks for its attempt: it needs no login, and may do what is its own."""

import json
import sys
from pathlib import Path

import aiohttp
import pytest

from tests.cluster import forks
from tests.cluster.test_safe_cluster import machines  # noqa: F401  a fixture
from tests.exec.engines import needs_bubblewrap
from titan.sdk import AsyncClient, TitanJob, pipeline
from titan.security.roots import trusting

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

JOB = """
import json, os, sys, titan.sdk
from titan.errors import TitanError
from titan.sdk import TitanClient, TitanJob

assert "TITAN_CREDENTIALS" not in os.environ
client, seen = TitanClient(), {}


def attempt(name, call):
    try:
        call()
        seen[name] = "done"
    except TitanError as error:
        seen[name] = type(error).__name__


other = next(run.id for run in client.runs.list() if run.name == "other")
attempt("keys", lambda: client.store.set("from", "job"))
attempt("own run", lambda: titan.sdk.current().submit(TitanJob("child", command="true")))
command = f"{sys.argv[1]} store set sub 1"
attempt("new run", lambda: client.runs.submit_job(TitanJob("sub", command=command)))
attempt("other run", lambda: client.runs.cancel(other))
attempt("gate", lambda: client.gates.approve(other, "ok"))
attempt("people", lambda: client.users.set("eve", role="admin"))
attempt("workers", lambda: client.pools.set("p", provider="local"))
client.store.set("seen", json.dumps(seen))
"""
CI = """
from titan.errors import AccessDenied
from titan.sdk import TitanClient, TitanJob

client, said = TitanClient(), []
for name in ("other", "etl-y"):
    try:
        client.runs.submit(name, [TitanJob("b", command="true")])
        said.append(name)
    except AccessDenied:
        said.append("AccessDenied")
client.store.set("ci", " ".join(said))
"""
WEB = """
import time, titan.sdk

titan.sdk.TitanClient().store.set("service", "up")
time.sleep(99)
"""


async def test_a_job_does_what_is_its_own_and_nothing_else(machines):  # noqa: F811
    at = await machines.found("--slots", "1")
    write = machines.folder.joinpath
    write("other.yaml").write_text("name: other\nproject: false\njobs: [{id: ok, type: gate}]\n")
    assert (await machines.titan("deploy", str(write("other.yaml")), *at))[0] == 0
    write("job.py").write_text(JOB)
    write("me.yaml").write_text(
        f"name: me\nproject: false\njobs: [{{id: a, file: job.py, args: [{forks.program()}]}}]\n"
    )
    code, said = await machines.titan("run", str(write("me.yaml")), *at)
    assert code == 0, said
    _, said = await machines.titan("store", "get", "seen", *at)
    assert json.loads(said) == {
        "keys": "done",
        "own run": "done",
        "new run": "done",
        "other run": "AccessDenied",
        "gate": "AccessDenied",
        "people": "AccessDenied",
        "workers": "AccessDenied",
    }
    await machines.until("store", "get", "sub", *at, says="1")
    runs = json.loads((await machines.titan("runs", "--json", *at))[1])
    assert {run["owner"] for run in runs} == {"ann"}

    await functions_and_services(machines, at)
    await a_program_that_may_start_some_pipelines(machines, at)


async def a_program_that_may_start_some_pipelines(machines, at):  # noqa: F811
    """Over HTTP; what its jobs submit is narrowed as it is itself."""
    code, said = await machines.titan(
        "tokens", "create", "ci", "--may", "submit:etl-*", "--ttl", "12h", *at
    )
    assert code == 0, said
    headers = {"Authorization": f"Bearer {said.split()[-1]}", "X-Titan-Request": "1"}
    roots = next((machines.folder / "ann").rglob("roots.pem")).read_bytes()
    connector = aiohttp.TCPConnector(ssl=trusting(roots))
    async with aiohttp.ClientSession(machines.http, connector=connector, headers=headers) as ci:
        for name, status in (("etl-x", 200), ("other", 403)):
            body = {"yaml": f"name: {name}\njobs: [{{id: a, file: a.py}}]", "files": {"a.py": CI}}
            async with ci.post("/api/v1/runs", json=body) as answer:
                assert answer.status == status, await answer.text()
        async with ci.put("/api/v1/store/k", json={"value": "v"}) as answer:
            assert answer.status == 403
    await machines.until("store", "get", "ci", *at, says="AccessDenied etl-y")


async def functions_and_services(machines, at):  # noqa: F811
    """One process is one attempt after the other; a service is one for long."""
    credentials = next((machines.folder / "ann").rglob("certificate-and-key.pem")).parent
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TITAN_CREDENTIALS", str(credentials))
        patch.syspath_prepend(str(Path(__file__).parent / "functions"))
        import many

        with pipeline("many") as p:
            for _ in range(4):
                many.count("calls")
        async with AsyncClient(at[1]) as client:
            run = await client.submit_pipeline(p)
            assert await run.wait(60) == "COMPLETED"
            assert await client.store.get("calls") == "4"
            (machines.folder / "web.py").write_text(WEB)
            web = await client.runs.submit_job(
                TitanJob("web", machines.folder / "web.py", "SERVICE")
            )
            await client.store.wait("service", "up", timeout=30)
            await web.cancel()
    sys.modules.pop("many")


@needs_bubblewrap
async def test_a_job_in_a_sandbox_speaks_for_itself(machines):  # noqa: F811
    at = await machines.found()
    code = "import titan.sdk as t; t.TitanClient().store.set('fenced', 'yes')"
    (machines.folder / "a.py").write_text(code)
    (machines.folder / "p.yaml").write_text(
        "name: p\nproject: false\njobs: [{id: a, file: a.py, isolation: sandbox, network: true}]\n"
    )
    code, said = await machines.titan("run", str(machines.folder / "p.yaml"), *at)
    assert code == 0, said + (await machines.titan("logs", "a", *at))[1]
    assert "yes" in (await machines.titan("store", "get", "fenced", *at))[1]
