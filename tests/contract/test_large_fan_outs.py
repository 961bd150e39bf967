"""A fan-out's list and results reach every reader, also above the size of an inline output."""

import functools
import json
from types import SimpleNamespace

import pytest

from tests.cluster.cluster import titan, wait_until
from tests.contract.programs import PYPROJECT, write_files
from titan.limits import KV_VALUE_BYTES_MAX
from titan.mcp.operations import OverviewTools
from titan.sdk import TitanJob

PART = "from titan.sdk import current as c; c().set_output([c().item_index, 'x' * c().item])"


def fan_out(sizes):
    return TitanJob("part", script_content=PART, foreach=sizes)


async def finished(cluster, jobs):
    run = str(await cluster.client.runs.submit("fan", jobs))
    await cluster.wait_over(run, timeout_s=60)
    return run, await cluster.jobs(run)


async def http(cluster, run, path):
    url = f"http://{cluster.masters[0].http}/api/v1/runs/{run}/jobs/part/{path}"
    async with cluster.session() as session, session.get(url) as response:
        assert response.status == 200
        return await response.read()


async def test_every_reader_gets_large_results(shared):
    jobs = [
        fan_out([30_000] * 3),
        TitanJob(
            "next", depends_on=["part"], command="echo ${{ outputs.part[2][0] }} > $TITAN_OUTPUT"
        ),
        TitanJob("again", depends_on=["part"], foreach="outputs.part", command="true"),
    ]
    run, views = await finished(shared, jobs)
    client, wanted = shared.client, [[n, "x" * 30_000] for n in range(3)]
    env = {"TITAN_MASTERS": shared.addresses[0]}
    preview = json.loads(await http(shared, run, "output"))
    found = {
        "jobs.output": await client.jobs.output(run, "part"),
        "jobs.result": await client.jobs.result(run, "part"),
        "command line": json.loads((await titan("output", run, "part", env=env))[1] or "null"),
        "download": json.loads(await http(shared, run, "output/raw") or "null"),
        "preview": json.loads(preview["text"] or "null"),
    }
    assert [name for name, one in found.items() if one != wanted] == []
    tool = OverviewTools.get_job_output.__wrapped__
    assert '[[0,"xxx' in (await tool(SimpleNamespace(client=client), "part", run)).replace(" ", "")
    assert await client.jobs.output(run, "next") == 2
    assert (views["again.2"].state, views["part"].reason) == ("COMPLETED", "")


async def test_results_in_blobs_are_downloaded(shared):
    sizes = [1, 100_000]
    run, _ = await finished(shared, [fan_out(sizes)])
    wanted = [[n, "x" * size] for n, size in enumerate(sizes)]
    assert await shared.client.jobs.output(run, "part") == wanted
    assert await shared.client.jobs.result(run, "part") == wanted


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("'x' * 30_000", ""),
        ("'x' * 400_000", "more than 1048576 bytes"),
        ("os.urandom(100_000).hex()", "204800 bytes when it is compressed"),
    ],
)
async def test_a_fan_out_takes_a_list_from_a_large_output(shared, text, reason):
    code = f"import os, titan.sdk; titan.sdk.current().set_output([[n, {text}] for n in range(3)])"
    each = TitanJob(
        "each",
        depends_on=["find"],
        foreach="outputs.find",
        command="echo ${{ item[0] }} > $TITAN_OUTPUT",
    )
    run, views = await finished(shared, [TitanJob("find", script_content=code), each])
    assert reason in views["each"].reason
    assert await shared.client.jobs.output(run, "each") == (None if reason else [0, 1, 2])


TASKS = """
from titan.sdk import task

@task
def one(i: int, size: int = 1) -> str:
    return "é'" * size

@task
def report(rows: list[str]) -> int:
    return len("".join(rows))

@task
def measure(text: str) -> int:
    return len(text)

@task
def a_long_name_that_the_ids_of_all_its_calls_repeat_because_they_begin_with_that_of_their_parent():
    return report.submit(one.map(range(600))).result()
"""
LONG_NAME = TASKS.rpartition("def ")[2].partition("(")[0]
COLLECT = """
name: collect
jobs:
  - {id: one, function: "t.py:one", foreach: range(12), kwargs: {i: "${{ item }}", size: 10000}}
  - {id: kwargs, function: "t.py:report", depends_on: one, kwargs: {rows: "${{ outputs.one }}"}}
  - id: joined
    function: t.py:measure
    depends_on: one
    kwargs: {text: "${{ join(outputs.one, '') }}"}
  - id: command
    depends_on: one
    command: printf %s '${{ outputs.one }}' > "$TITAN_OUTPUT"
  - id: nested
    depends_on: one
    command: [sh, -c, 'printf %s "${{ outputs.one }}" > "$TITAN_OUTPUT"']
  - {id: env, depends_on: one, command: "true", env: {ROWS: "${{ outputs.one }}"}}
"""
AFTER = """
name: after
triggers:
  ended: {pipeline: collect, when: "True", with: {text: "${{ event.outputs.one[11] }}"}}
  written: {key: text, with: {text: "${{ event.value }}"}}
jobs: [{id: a, function: "t.py:measure"}]
"""


async def deployed(cluster, folder, *names):
    write_files(folder, {**PYPROJECT, "t.py": TASKS, "collect.yaml": COLLECT, "after.yaml": AFTER})
    for name in names:
        env = {"TITAN_MASTERS": cluster.addresses[0]}
        code, _, said = await titan("deploy", name, cwd=folder, env=env)
        assert code == 0, said


async def test_an_expression_hands_over_large_results(shared, tmp_path):
    await deployed(shared, tmp_path, "after.yaml")
    client = shared.client
    await client.pipelines.save(tmp_path / "collect.yaml")
    run = str(await client.pipelines.run("collect"))
    await shared.wait_over(run, timeout_s=60)
    views, rows = await shared.jobs(run), ["é'" * 10_000] * 12
    assert "Argument list too long" in views.pop("env").reason
    assert {name: one.reason for name, one in views.items() if one.state != "COMPLETED"} == {}
    names = "kwargs", "joined", "command", "nested"
    assert [await client.jobs.output(run, one) for one in names] == [240_000, 240_000, rows, rows]

    await client.store.set("text", "x" * KV_VALUE_BYTES_MAX)

    sizes, look = set(), functools.partial(client.runs.list, pipeline="after")
    for one in await wait_until(look, lambda found: len(found) == 2, timeout_s=30):
        await shared.wait_over(one.id, timeout_s=30)
        sizes.add(await client.jobs.output(one.id, "a"))
    assert sizes == {20_000, KV_VALUE_BYTES_MAX}


async def test_a_task_passes_on_more_futures_than_a_declaration_can_name(shared, tmp_path):
    await deployed(shared, tmp_path, f"t.py:{LONG_NAME}")
    run = str(await shared.client.pipelines.run(LONG_NAME))
    await shared.wait_over(run, timeout_s=60)
    assert (await shared.jobs(run))[LONG_NAME].reason == ""
    assert await shared.client.jobs.output(run, LONG_NAME) == 1200
