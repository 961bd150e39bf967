"""An assistant works with a real cluster, by the official client: over stdio and over HTTP."""

from __future__ import annotations

import asyncio
import base64
import json
import re
import sys
from fractions import Fraction
from typing import TYPE_CHECKING, Any

import httpx2
import pytest

from tests.cluster import forks
from tests.cluster.cluster import Cluster
from titan.api.jobs import GetJobSpec
from titan.api.runs import SubmitRun
from titan.calls.pickles import dump_result
from titan.calls.values import encode_result
from titan.cli.local import quiet_ports
from titan.ids import new_run_id
from titan.sdk import AsyncClient, TitanJob
from titan.spec.model import JobSpec

if TYPE_CHECKING:  # every test process would spend two seconds on it
    from mcp import Client

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
V1_TOOLS = {
    "ping_master",
    "submit_single_job",
    "submit_dag_pipeline",
    "submit_yaml_pipeline",
    "get_job_status",
    "get_job_logs",
    "approve_hitl_gate",
    "reject_hitl_gate",
    "store_get",
    "store_put",
    "deploy_script",
}
DECIDING = {"approve_hitl_gate", "reject_hitl_gate"}
QUICK = {"health": {"interval": 0.1, "min_healthy": 0}, "drain": 0}
FAILING = "${MENDED:+exit 0}; echo begun; echo 'ValueError: no column rows' >&2; echo bye; exit 3"


def served(cluster: Cluster, *options: str) -> Client:
    from mcp import Client, StdioServerParameters

    at = ",".join(cluster.addresses)
    server = StdioServerParameters(command=forks.program(), args=["mcp", "--masters", at, *options])
    return Client(server)


async def say(client: Client, tool: str, /, **arguments: Any) -> str:
    answer = await client.call_tool(tool, arguments)
    text = answer.content[0].text
    assert not answer.is_error, text
    return text


async def refused(client: Client, tool: str, /, **arguments: Any) -> str:
    answer = await client.call_tool(tool, arguments)
    assert answer.is_error
    return answer.content[0].text


async def _check_unknown_arguments(client: Client, run: str) -> None:
    found, warning = (await client.call_tool("find_runs", {"colour": "red"})).content
    assert (run in found.text, "'colour'" in warning.text) == (True, True)
    assert "'job'" in await refused(client, "cancel_run", run=run, job="load")


async def it_finds_a_failure_and_repairs_the_live_run_after_a_yes(
    single: Cluster,
) -> None:
    await single.client.runs.submit(
        "night",
        [
            TitanJob("load", command=FAILING, retries=0),
            TitanJob("report", command="echo done", depends_on=["load"]),
            TitanJob("watch", type="gate", approval_message="Go on?"),
        ],
    )
    async with served(single) as client:
        assert json.loads(await say(client, "ping_master"))["status"] == "ok"
        assert "in progress" in await say(
            client, "wait_for_run", run=await _run(client), timeout_s=0.5
        )

        async def load() -> str:
            return (await single.client.jobs.get("load")).state

        await single.wait_until(load, lambda state: state == "FAILED", timeout_s=20)
        run = await _run(client, state="FAILED")
        assert run not in await say(client, "find_runs", pipeline="day")
        await _check_unknown_arguments(client, run)
        why = await say(client, "why_did_it_fail", run=run)
        assert "job load FAILED; exit code 3" in why
        assert "  2: ValueError: no column rows" in why

        needs = await say(client, "what_needs_attention")
        assert f"failure 'night' in default, run {run}" in needs
        assert "approval 'night/watch'" in needs
        usage = await say(client, "get_usage", since="1h", by=["pipeline"])
        assert "pipeline 'night': 1 runs, 1 failed" in usage
        for name in ("night", run[-6:]):
            assert why.split(":")[0] in await say(client, "why_did_it_fail", run=name)
        held_up = await say(client, "why_does_it_wait", run="night")
        assert [line.split()[0] for line in held_up.splitlines() if run in line] == [
            "load",
            "watch",
        ]

        changes = [{"add_yaml": "jobs: [{id: load2, command: 'echo 7 rows'}]"}, {"rerun": "load"}]
        changes += [{"set": "load", "env": {"MENDED": "1"}}]
        assert "before its set" in await refused(
            client, "plan_change", run=run, changes=changes[2:]
        )
        plan = await say(client, "plan_change", run=run, changes=changes)
        assert 'new jobs: "load2"' in plan
        assert {job.id for job in await single.client.jobs.list(run)} == {"load", "report", "watch"}
        name = re.search(r"plan='(\w+)'", plan)[1]
        assert "done" in await say(client, "apply_change", plan=name)
        assert f"plan {name!r} not found" in await refused(client, "apply_change", plan=name)
        assert (await single.client.jobs.get("load2", run=run)).id == "load2"
        assert await single.client.jobs.wait(run, "report", timeout=30) == "COMPLETED"

        half = [{"add_yaml": "jobs: [{id: never, command: 'rm -r x'}]"}, {"rerun": "watch"}]
        plan = await say(client, "plan_change", run=run, changes=half)
        assert "rm -r x" in plan  # people see what they say yes to
        await refused(client, "apply_change", plan=re.search(r"plan='(\w+)'", plan)[1])
        assert "never" not in await single.jobs(run)
        for wrong, said in (
            ({"add_yaml": "jobs: [{id: a, comand: b}]"}, "did you mean 'command'"),
            ({"cancel_run": False}, "cannot be combined"),
            ({"reroute": "load", "to": "GPU"}, "takes worker_tags"),
        ):
            assert said in await refused(client, "plan_change", run=run, changes=[wrong])

        stale = await say(client, "plan_change", run=run, changes=[{"cancel_run": True}])
        await single.client.jobs.add(run, [TitanJob("more", command="true")])
        name = re.search(r"plan='(\w+)'", stale)[1]
        assert "call plan_change again" in await refused(client, "apply_change", plan=name)
        assert "dates" in await refused(client, "plan_repair", runs=[run], date="2026-12-01")
        plan = await say(client, "plan_repair", runs=[run], jobs=["load"])
        assert "would rerun load, then report" in plan
        name = re.search(r"plan='(\w+)'", plan)[1]
        assert "rerunning load" in await say(client, "apply_change", plan=name)
        assert await single.client.jobs.wait(run, "report", timeout=30) == "COMPLETED"
        await _reads_outputs_and_controls_runs_schedules_and_services(client, single)
        await the_tools_of_titan_v1_mean_what_they_did(client, single)


async def _takes_a_list_of_jobs_and_shows_python_values(client: Client, cluster: Cluster) -> None:
    shown = {
        dump_result({"loss": (1, 2)}): "{'loss': (1, 2)}",
        encode_result({"tags": {"a"}}): '{"tags": ["a"]}',
        dump_result(Fraction(1, 3)): "(a Python object of",
        b"\xff\xfe": "(2 bytes that are not text",
    }
    jobs = [
        {"job_id": f"out{n}", "command": 'echo "$DATA" | base64 -d > $TITAN_OUTPUT', "retries": 0,
         "env": {"DATA": base64.b64encode(data).decode()}, "timeout": "10m"}
        for n, data in enumerate(shown)
    ]  # fmt: skip
    run = json.loads(await say(client, "submit_dag_pipeline", dag_name="out", jobs_json=jobs))[
        "run_id"
    ]
    assert "COMPLETED" in await say(client, "wait_for_run", run=run)
    for n, text in enumerate(shown.values()):
        assert f"output:\n  {text}" in await say(client, "get_job_output", job=f"out{n}", run=run)
    script = "pass"
    how = {"env": {"N": 7}, "retries": 0, "timeout": 90}
    begun = await say(client, "submit_single_job", job_id="single", script_content=script, **how)
    run = json.loads(begun)["run_id"]
    assert await cluster.client.jobs.wait(run, "single", timeout=60) == "COMPLETED"
    spec = await cluster.client._session.read(GetJobSpec(run=run, job="single"), JobSpec)
    assert (spec.env["N"], spec.retries, spec.timeout_ms) == ("7", 0, 90_000)
    wrong = [{"job_id": "a", "command": "true", "retries": "many"}]
    assert "retries" in await refused(client, "submit_dag_pipeline", dag_name="x", jobs_json=wrong)


async def _reads_outputs_and_controls_runs_schedules_and_services(
    client: Client, cluster: Cluster
) -> None:
    count = TitanJob("count", command="""echo '{"rows": 7}' > $TITAN_OUTPUT""", produces="rows")
    await cluster.client.pipelines.set("tally", [count])
    await cluster.client.schedules.set("yearly", "@yearly", pipeline="tally")
    assert "; paused" in await say(client, "control_schedule", name="yearly", action="pause")
    await say(client, "control_schedule", name="yearly", action="run")
    assert "COMPLETED" in await say(client, "wait_for_run", run="tally")
    assert '{"rows": 7}' in await say(client, "get_job_output", job="count", run="tally")
    assert "last started" in await say(client, "list_schedules")
    assert '"rows"' in await say(client, "list_tables")
    assert 'pipeline: "tally"' in await say(client, "list_tables", name="rows", date="2026-12-01")
    await cluster.client.schedules.delete("yearly")
    await cluster.client.pipelines.delete("tally")
    await _takes_a_list_of_jobs_and_shows_python_values(client, cluster)

    web = TitanJob("web", command="sleep 600", type="service", worker_tags="NOBODY")
    first, second = [await cluster.client.runs.submit("site", [web]) for _ in range(2)]
    assert (await say(client, "list_services")).count("service web") == 2
    assert first.id in await refused(client, "cancel_run", run="site")
    assert second.id in await refused(client, "control_service", name="web", action="stop")
    assert "is cancelled" in await say(client, "cancel_run", run=first.id[-6:])
    await say(client, "control_service", name="web", action="stop")
    assert await say(client, "list_services") == "no services"
    await _restarts_and_rolls_back_a_service(client, cluster)
    await _groups_and_selects_the_failures_of_a_task(client, cluster)


async def _groups_and_selects_the_failures_of_a_task(client: Client, cluster: Cluster) -> None:
    run, jobs = new_run_id(), (JobSpec(id="mail", argv=(b"false",), retries=0),)
    await cluster.client._session.write(
        SubmitRun(run=run, name="mail", jobs=jobs, is_detached=True)
    )
    assert await cluster.client.runs.wait(run) == "FAILED"
    (group,) = (await cluster.client.tasks.get("mail")).failures
    assert group.id in await say(client, "list_tasks", name="mail")
    assert run in await say(client, "plan_repair", task="mail", failure=group.id)


async def _restarts_and_rolls_back_a_service(client: Client, cluster: Cluster) -> None:
    path, seen = cluster.data / "service.yaml", cluster.data / "versions"
    for version in (1, 2):
        command = f"echo {version} >> {seen}; exec {sys.executable} -m http.server $TITAN_PORT"
        jobs = [{"id": "api", "type": "service", "port": 0, "command": command, **QUICK}]
        path.write_text(json.dumps({"project": False, "jobs": jobs}))
        await cluster.client.services.deploy(path)
    for action in ("restart", "rollback"):
        assert "is healthy" in await say(client, "control_service", name="api", action=action)

    async def versions() -> list[str]:
        return seen.read_text().split()

    await cluster.wait_until(versions, lambda found: found == list("1221"), timeout_s=20)
    await say(client, "control_service", name="api", action="stop")


async def _run(client: Client, **wanted: Any) -> str:
    found = re.search(r"r-\w+", await say(client, "find_runs", name="night", **wanted))
    assert found
    return found[0]


async def the_tools_of_titan_v1_mean_what_they_did(client: Client, single: Cluster) -> None:
    assert {one.name for one in (await client.list_tools()).tools} >= V1_TOOLS
    jobs = [
        {"job_id": "one", "script_content": "import sys; print(sys.argv[1:])", "args": 'a {"b":1}',
         "hitl_message": "Well?"},
        {"job_id": "two", "script_content": "print('after')", "parents": ["one"]},
    ]  # fmt: skip
    begun = json.loads(
        await say(client, "submit_dag_pipeline", dag_name="v1", jobs_json=json.dumps(jobs))
    )
    assert (begun["status"], begun["master_response"]) == ("submitted", "DAG_ACCEPTED")

    async def gate() -> str:
        answer = await say(client, "get_job_status", job_id="DAG-hitl-gate-one")
        return json.loads(answer)["status"]

    await single.wait_until(gate, lambda state: state == "WAITING", timeout_s=20)
    logs = json.loads(await say(client, "get_job_logs", job_id="one"))["logs"]
    assert logs == """['a', '{"b":1}']"""
    decided = json.loads(await say(client, "approve_hitl_gate", gate_id="hitl-gate-one"))
    assert decided["status"] == "approved"
    assert "COMPLETED" in await say(client, "wait_for_run", run=begun["run_id"])
    await _approves_only_what_it_has_listed(client, single)

    assert json.loads(await say(client, "store_put", key="k", value="v"))["status"] == "ok"
    assert json.loads(await say(client, "store_get", key="k"))["value"] == "v"
    assert json.loads(await say(client, "store_get", key="none"))["value"] == "NULL"
    await say(client, "store_put", key="long", value="x" * 12_000 + "end")
    assert "offset=12000" in await say(client, "store_get", key="long")
    assert '"value": "end"' in await say(client, "store_get", key="long", offset=12_000)
    deployed = await say(client, "deploy_script", script_name="a.py", script_content="1/0")
    assert json.loads(deployed)["master_response"] == "DEPLOY_SUCCESS"
    kept = await client.read_resource("titan://artifacts/uploads/a.py")
    assert kept.contents[0].text == "1/0"
    leaving = TitanJob("out", command="mkdir d; echo 7 > d/n.txt", artifacts={"out": ["d/*"]})
    run = await single.client.runs.submit_job(leaving)
    await run.wait(30)
    left = await client.read_resource(f"titan://runs/{run}/jobs/out/artifacts/d/n.txt")
    assert left.contents[0].text == "7\n"
    status = json.loads(await say(client, "get_job_status", job_id="nobody"))
    assert status["status"] == "UNKNOWN"


async def saved_pipelines_are_tools_with_typed_parameters_and_the_budget_holds(
    client: Client,
    single: Cluster,
) -> None:
    inputs = {"day": {"type": "string", "required": True}, "copies": {"type": "int", "default": 2}}
    await single.client.pipelines.set(
        "day report", [TitanJob("a", command="echo $TITAN_PARAM_DAY")], parameters=inputs
    )
    await single.client.pipelines.set("day_report", [TitanJob("other", command="false")])
    [tool] = [one for one in (await client.list_tools()).tools if "day report" in one.description]
    assert tool.input_schema["required"] == ["day"]
    assert tool.input_schema["properties"]["copies"] == {"type": "integer", "default": 2}
    for _ in range(2):
        assert "has started" in await say(client, tool.name, day="01")
    assert "budget" in await refused(client, tool.name, day="03")
    more = [{"add_yaml": "jobs: [{id: free, command: 'true'}]"}]
    assert "budget" in await refused(client, "plan_change", run=await _run(client), changes=more)
    for stage in await single.client.runs.list(pipeline="day report"):
        await single.client.runs.wait(stage.id, 30)
    assert (await single.client.agents.get("helper")).jobs == {"COMPLETED": 2}


async def over_http_it_wants_its_key_and_leaves_out_what_is_not_allowed(
    single: Cluster,
) -> None:
    from mcp import Client
    from mcp.client.streamable_http import streamable_http_client

    at = ",".join(single.addresses)
    command = ["mcp", "--masters", at, "--http", f"127.0.0.1:{quiet_ports(1)[0][0]}"]
    process = await asyncio.create_subprocess_exec(
        forks.program(),
        *command,
        "--bearer-token",
        "s3cret",
        "--no-approvals",
        *("--jobs", "2", "--agent", "helper"),
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        assert process.stderr
        url = (await process.stderr.readline()).decode().partition(",")[0]

        async def answers() -> int:
            async with httpx2.AsyncClient() as stranger:
                try:
                    return (await stranger.post(url)).status_code
                except httpx2.ConnectError:
                    return 0

        await single.wait_until(answers, lambda status: status == 401, timeout_s=20)
        async with (
            httpx2.AsyncClient(headers={"Authorization": "Bearer s3cret"}) as http,
            Client(streamable_http_client(url, http_client=http)) as client,
        ):
            names = {one.name for one in (await client.list_tools()).tools}
            assert V1_TOOLS - names == DECIDING
            assert "ok" in await say(client, "ping_master")
            around = {"run": await _run(client), "changes": [{"skip": "watch"}]}
            assert "approvals are disabled" in await refused(client, "plan_change", **around)
            await saved_pipelines_are_tools_with_typed_parameters_and_the_budget_holds(
                client, single
            )
    finally:
        process.terminate()
        await process.wait()


async def test_an_assistant_works_with_a_cluster(single: Cluster) -> None:
    await it_finds_a_failure_and_repairs_the_live_run_after_a_yes(single)
    await over_http_it_wants_its_key_and_leaves_out_what_is_not_allowed(single)
    await read_only_it_reads_its_namespace_and_changes_nothing(single)


async def read_only_it_reads_its_namespace_and_changes_nothing(single: Cluster) -> None:
    async with (
        AsyncClient(single.addresses, namespace="research") as research,
        served(single, "--read-only", "--namespace", "research") as client,
    ):
        tools = (await client.list_tools()).tools
        assert all(one.annotations.read_only_hint for one in tools)
        await research.store.set("k", "of research")
        assert "of research" in await say(client, "store_get", key="k")
        run = await research.runs.submit_job(TitanJob("open", type="gate"))
        await refused(client, "cancel_run", run=run.id)
        await refused(client, "approve_hitl_gate", gate_id="open", run_id=run.id)
        assert not (await research.runs.get(run.id)).over


async def _approves_only_what_it_has_listed(client: Client, cluster: Cluster) -> None:
    async def waiting() -> str:
        form = {"amount": {"default": 50}}
        run = await cluster.client.runs.submit_job(
            TitanJob("ok", type="gate", approvers=2, form=form)
        )
        await cluster.wait_until(lambda: cluster.client.gates.list(run), bool, timeout_s=20)
        return run.id

    first = await waiting()
    assert "amount=50" in await say(client, "list_gates")
    await cluster.client.gates.approve("ok", by="ann", answers={"amount": 1000})
    await waiting()
    answer = await client.call_tool("approve_hitl_gate", {"gate_id": "DAG-ok"})
    assert "waits in 2 runs" in answer.content[0].text
    for run, refusal in (("", "waits in 2 runs"), (first, "amount is now 1000")):
        answer = await client.call_tool("approve_hitl_gate", {"gate_id": "ok", "run_id": run})
        assert refusal in answer.content[0].text
    await say(client, "list_gates")
    await say(client, "approve_hitl_gate", gate_id="ok", run_id=first)
    assert await cluster.client.jobs.output(first, "ok") == {"amount": 1000}
