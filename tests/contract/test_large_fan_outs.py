"""A fan-out's list and results reach every reader, also above the size of an inline output."""

import json
from types import SimpleNamespace

import pytest

from tests.cluster.cluster import titan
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
