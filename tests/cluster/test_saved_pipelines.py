"""Saved pipelines on real clusters: by name from anywhere, and as sub-runs."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import aiohttp
import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.pipelines import write_pipeline
from tests.cluster.test_gates import call
from titan.errors import InvalidSpec, NotFound
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]


async def test_pipelines_are_saved_shown_run_and_deleted_by_name(
    shared: Cluster, tmp_path: Path
) -> None:
    path = tmp_path / "nightly.yaml"
    hello = {"id": "hello", "command": "echo day=$TITAN_PARAM_day copies=$TITAN_PARAM_copies"}
    parameters = {
        "day": {"type": "string", "required": True, "choices": ["mon", "tue"]},
        "copies": 2,
    }
    write_pipeline(path, [hello], parameters=parameters)
    assert await call(shared, "pipelines", "save", str(path)) == "nightly version 1\n"
    assert await call(shared, "pipelines", "save", str(path)) == "nightly version 1\n"
    write_pipeline(path, [hello, {"id": "bye", "command": "true"}], parameters=parameters)
    said = json.loads(await call(shared, "pipelines", "save", str(path), "--json"))
    assert said == {"name": "nightly", "version": 2}
    assert "day (string, required), copies=2" in await call(shared, "pipelines", "list")
    shown = json.loads(
        await call(shared, "pipelines", "get", "nightly", "--version", "1", "--json")
    )
    assert (shown["versions"], shown["jobs"], shown["list"][0]["id"]) == ([1, 2], 1, "hello")
    assert "echo day=" in await call(shared, "pipelines", "get", "nightly")
    wrong = await call(
        shared, "pipelines", "run", "nightly", "--param", "day=sun", "--param", "copies=x", code=2
    )
    assert "day must be one of mon, tue" in wrong
    assert "copies must be a whole number" in wrong
    await call(shared, "pipelines", "run", "nightly", "--param", "day=mon", "--version", "1")
    assert "day=mon copies=2" in await call(shared, "logs", "hello")
    run = await call(shared, "pipelines", "run", "nightly", "--param", "day=tue", "--detach")
    assert (await shared.wait_over(run.strip(), timeout_s=20)).pipeline_version == 2
    assert await call(shared, "pipelines", "delete", "nightly") == "deleted 2 versions of nightly\n"
    await call(shared, "pipelines", "run", "nightly", code=4)
    await call(shared, "pipelines", "get", "nightly", code=4)


async def test_scripts_and_tasks_start_them_and_recursion_ends(
    shared: Cluster, tmp_path: Path
) -> None:
    client = shared.client
    (tmp_path / "leaf.py").write_text(
        "import os, pathlib\n"
        "pathlib.Path(os.environ['TITAN_OUTPUT']).write_text('{\"x\": %s}' % os.environ['TITAN_PARAM_x'])\n"
    )
    leaf = TitanJob("leaf", tmp_path / "leaf.py")
    assert await client.pipelines.set("p", [leaf], parameters={"x": 1}) == 1
    saved = await client.pipelines.get("p")
    assert saved.digests == (saved.bundle,)  # the script is kept along with it
    handle = await client.pipelines.run("p", parameters={"x": "5"}, wait=True, timeout=30)
    assert await handle.get_output("leaf") == {"x": 5}
    with pytest.raises(InvalidSpec, match="x must be a whole number"):
        await client.pipelines.run("p", parameters={"x": "five"})
    with pytest.raises(NotFound, match="saved pipeline 'q' not found"):
        await client.pipelines.run("q")

    task = "import titan.sdk as s; print('started', s.current().submit_saved_dag('p', wait=True))"
    jobs = [
        TitanJob("task", command=[sys.executable, "-c", task], retries=0),
        TitanJob("sub", type="pipeline", pipeline="p", parameters={"x": 7}),
    ]
    run = await client.runs.submit("outer", jobs)
    assert await run.wait(60) == "COMPLETED"
    assert await run.get_output("sub") == {"leaf": {"x": 7}}
    inner = (await client.jobs.logs(run.id, "task")).split()[-1]
    assert (await client.runs.get(inner)).state == "COMPLETED"

    await start_over_http(shared)

    await client.pipelines.set("loop", [TitanJob("again", type="pipeline", pipeline="loop")])
    looped = await client.pipelines.run("loop", wait=True, timeout=60)
    assert await looped.status() == "FAILED"
    runs = await client.runs.list(pipeline="loop")
    assert len(runs) == 17
    reason = (await client.jobs.get("again", run=runs[0].id)).reason
    assert reason.startswith("runs can be nested at most 16 deep: … → loop → loop")


async def start_over_http(shared: Cluster) -> None:
    base = f"http://{shared.masters[0].http}/api/v1/pipelines"
    headers = {"X-Titan-Request": "1", "Idempotency-Key": "once"}
    async with shared.session(timeout=aiohttp.ClientTimeout(total=20)) as session:
        async with session.get(f"{base}/p?consistent=1") as answer:
            assert (await answer.json())["inputs"] == {"x": {"type": "int", "default": 1}}
        runs = []
        for _ in range(2):
            body = {"parameters": {"x": 9}}
            async with session.post(f"{base}/p/runs", json=body, headers=headers) as answer:
                assert answer.status == 200, await answer.text()
                runs.append((await answer.json())["run"])
        assert runs[0] == runs[1]
        assert (await shared.wait_over(runs[0], timeout_s=20)).state == "COMPLETED"
        assert await shared.client.jobs.output(runs[0], "leaf") == {"x": 9}


async def test_a_sub_run_gets_what_its_parents_have_put_out(
    shared: Cluster, tmp_path: Path
) -> None:
    client = shared.client
    hello = {"id": "hello", "command": "echo $TITAN_PARAM_rows $TITAN_PARAM_day > $TITAN_OUTPUT"}
    inner = write_pipeline(
        tmp_path / "inner.yaml", [hello], parameters={"rows": {"type": "int"}, "day": ""}
    )
    await client.pipelines.set("inner", inner)
    given = {"rows": "${{ outputs.measure.rows + 1 }}", "day": "on ${{ params.day }}"}
    wrong = {"rows": "${{ outputs.measure.lines }}"}
    jobs = [
        {"id": "measure", "command": "echo '{\"rows\": 6}' > $TITAN_OUTPUT"},
        {"id": "load", "type": "pipeline", "pipeline": "inner", "with": given},
        {"id": "bad", "type": "pipeline", "pipeline": "inner", "with": wrong},
    ]
    for job in jobs[1:]:
        job["depends_on"] = "measure"
    outer = write_pipeline(tmp_path / "outer.yaml", jobs, parameters={"day": "monday"})
    run = str(await client.runs.submit_yaml(outer))
    assert (await shared.wait_over(run, timeout_s=30)).state == "FAILED"
    assert await client.jobs.output(run, "load") == {"hello": "7 on monday"}
    bad = (await shared.jobs(run))["bad"]
    assert bad.reason == "with: rows: ${{ outputs.measure.lines }}: key 'lines' not found in (rows)"
    sub = TitanJob(
        "sdk",
        type="pipeline",
        pipeline="inner",
        depends_on=["measure"],
        parameters={"rows": "${{ outputs.measure.rows }}"},
    )
    measure = TitanJob("measure", command="echo '{\"rows\": 6}' > $TITAN_OUTPUT")
    other = await client.runs.submit("sdk", [measure, sub])
    assert await other.wait(30) == "COMPLETED"
    assert await client.jobs.output(other.id, "sdk") == {"hello": 6}
    with pytest.raises(InvalidSpec, match="does not depend on 'measure'"):
        await client.runs.submit(
            "sdk",
            [
                measure,
                TitanJob(
                    "x",
                    type="pipeline",
                    pipeline="p",
                    parameters={"rows": "${{ outputs.measure }}"},
                ),
            ],
        )
