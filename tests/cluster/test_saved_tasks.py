"""A task as a saved pipeline gives what the function gives: by hand, backfilled and repaired."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.cluster.cluster import titan
from titan.errors import UserError
from titan.sdk import AsyncClient, pipeline, task

pytestmark = pytest.mark.cluster

FLOWS = """
from datetime import date
from pathlib import Path
from typing import Literal
from titan.sdk import task
from .rates import RATE

@task(cache="1d")
def clean(row: int) -> int:
    return row * RATE

@task(cache="1d")
def weekday(day: date, note: str | None = None):
    return [day.isoweekday(), note]

@task
def nightly(day: date, region: Literal["eu", "us"] = "eu"):
    "Scores a day."
    Path("settings").write_text(region)  # so that the call gets its own copy of the code
    total = clean.submit(day.day).result()
    assert RATE > 1 or day.day != 2
    return {region: total}
"""

COMPOSED = """
import os, time
from datetime import date
from pathlib import Path
from typing import Literal
from titan.sdk import task

@task
def extract(day: date, region: str) -> list[tuple[date, int]]:
    return [(day, day.day), (day, len(region))]

@task
def clean(row: tuple[date, int]) -> tuple[date, int]:
    with open("{folder}/calls", "a") as calls:
        print(os.environ["TITAN_RUN_ID"], os.environ["TITAN_JOB_ID"], file=calls)
    while Path("{folder}/hold").exists():
        time.sleep(0.05)
    return row[0], row[1] * 10

@task
def train(parts: list[tuple[date, int]]) -> int:
    assert parts[0][0] != date(2020, 1, 2)
    return sum(one for _, one in parts)

@task
def score(model: int) -> float:
    return model / 4

@task
def nightly(day: date, region: Literal["eu", "us"] = "eu") -> float:
    parts = clean.map(extract(day, region))
    return score.submit(train.submit(parts)).result()
"""


@pytest.fixture
async def client(shared, monkeypatch):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    async with AsyncClient() as made:
        yield made


@pytest.fixture
def project(tmp_path: Path) -> Path:
    package = tmp_path / "project/src/shop"
    package.mkdir(parents=True)
    for name, text in {"__init__": "", "rates": "RATE = 1", "flows": FLOWS}.items():
        (package / f"{name}.py").write_text(text)
    return tmp_path / "project"


async def outputs(client: AsyncClient, job: str, count: int) -> dict[str, object]:
    """Of the latest run of each date, once that many have ended."""
    async with asyncio.timeout(60):
        while sum(bool(one.ended_ms) for one in await client.runs.list()) < count:
            await asyncio.sleep(0.05)
    runs = sorted(await client.runs.list(), key=lambda one: one.created_ms)
    return {
        one.date: await client.jobs.output(one.id, job) if one.state == "COMPLETED" else one.state
        for one in runs
    }


async def test_a_task_is_scheduled_backfilled_and_repaired_with_its_new_code(client, project):
    target = "src/shop/flows.py:nightly"
    code, _, said = await titan("deploy", target, "--cron", "30 2 1,2 1 *", cwd=project)
    assert code == 0, said
    assert (await client.pipelines.get("nightly")).description == "Scores a day."
    await client.schedules.backfill("nightly", dates="2020-01-01..2020-01-02")
    assert await outputs(client, "nightly", 2) == {"2020-01-01": {"eu": 1}, "2020-01-02": "FAILED"}

    (project / "src/shop/rates.py").write_text("RATE = 100")
    code, out, said = await titan("deploy", target, "--json", cwd=project)
    assert (code, json.loads(out)["version"]) == (0, 2), said
    assert [one.name for one in await client.schedules.list()] == ["nightly"]
    (repaired,) = (await client.runs.repair(pipeline="nightly", latest=True)).runs
    found = await outputs(client, "nightly", 3 if repaired.new_run else 2)
    assert found == {"2020-01-01": {"eu": 1}, "2020-01-02": {"eu": 200}}


KEPT = """
from titan.sdk import task
RATE = 1

@task
def extract():
    return [RATE, 2 * RATE]

@task
def clean(row):
    assert RATE > 1 or row != 2
    return [row, RATE]

@task
def nightly():
    rows = extract.submit()
    inner = task(lambda parts, rate=RATE: [*parts, rate])
    return task(list).submit(inner.submit(clean.map(rows))).result()
"""


async def test_a_repair_keeps_the_completed_calls_of_a_task_only_on_request(client, tmp_path):
    async def deploy(rate: int) -> None:
        (tmp_path / "flows.py").write_text(KEPT.replace("RATE = 1", f"RATE = {rate}"))
        code, _, said = await titan("deploy", "flows.py:nightly", cwd=tmp_path)
        assert code == 0, said

    await deploy(1)
    run = await client.pipelines.run("nightly")
    assert await run.wait() == "FAILED"
    await deploy(10)
    (done,) = (await client.runs.repair(run.id, latest=True, keep_completed=True)).runs
    assert (done.new_run, done.kept_count, await run.wait()) == ("", 2, "COMPLETED")
    assert await client.jobs.output(run.id, "nightly") == [[1, 1], [2, 10], 10]
    assert (await client.runs.get(run.id)).tolerated == 0

    (done,) = (await client.runs.repair(run.id, latest=True)).runs
    assert await client.runs.wait(done.new_run) == "COMPLETED"
    assert await client.jobs.output(done.new_run, "nightly") == [[10, 10], [20, 10], 10]


async def test_a_task_of_futures_is_scheduled_backfilled_and_repaired_through_leader_kills(
    cluster, tmp_path
):
    """Each time, the leader dies while one call runs and others wait for its result."""
    hold, calls, flows = tmp_path / "hold", tmp_path / "calls", tmp_path / "project/flows.py"
    flows.parent.mkdir()
    flows.write_text(COMPOSED.format(folder=tmp_path))
    calls.touch()
    env = {"TITAN_MASTERS": ",".join(cluster.addresses)}

    async def command(*words: str) -> None:
        code, _, said = await titan(*words, env=env, cwd=flows.parent)
        assert code == 0, said

    async def through_a_kill(*words: str, then: tuple[str, ...] = ()) -> None:
        hold.touch()
        before = calls.read_text()
        await command(*words)
        await cluster.wait_until(
            lambda: asyncio.to_thread(calls.read_text), lambda now: now != before, timeout_s=60
        )
        await cluster.wait_whole()
        killed = await cluster.kill_leader()
        await cluster.leader(unlike=killed.address)
        killed.start()
        if then:
            await command(*then)
        hold.unlink()

    deploy = ("deploy", "flows.py:nightly")
    async with AsyncClient(cluster.addresses) as client:
        await through_a_kill(*deploy, "--every", "2s", then=(*deploy, "--cron", "30 2 1,2 1 *"))
        count = len(await client.runs.list())
        scheduled = await outputs(client, "nightly", count)
        assert scheduled == {day: (int(day[-2:]) + 2) * 2.5 for day in scheduled} != {}

        await through_a_kill("schedules", "backfill", "nightly", "--dates=2020-01-01..2020-01-02")
        found = await outputs(client, "nightly", count + 2)
        assert found == {**scheduled, "2020-01-01": 7.5, "2020-01-02": "FAILED"}
        made = calls.read_text().splitlines()
        assert len(made) == len(set(made)) == 2 * (count + 2)

        flows.write_text(flows.read_text().replace("assert parts", "parts"))
        await command(*deploy)
        await through_a_kill("repair", "--pipeline", "nightly", "--latest")
        found = await outputs(client, "nightly", len(await client.runs.list()))
        assert found == {**scheduled, "2020-01-01": 7.5, "2020-01-02": 10.0}
        assert len(calls.read_text().splitlines()) == len(made) + 2


async def test_a_cached_task_never_has_the_result_of_other_parameters(client, project):
    file = project / "days.yaml"
    file.write_text("jobs: [{id: weekday, function: src/shop/flows.py:weekday}]")
    await client.pipelines.set("days", file)
    for date, given, expected in (
        ("2020-01-01", {}, [3, None]),
        ("2020-01-02", {}, [4, None]),
        ("2020-01-02", {"note": ""}, [4, ""]),
        ("2020-01-02", {"day": "2020-01-03"}, [5, None]),
    ):
        run = await client.pipelines.run("days", parameters=given, date=date, wait=True)
        assert await client.jobs.output(run, "weekday") == expected


async def test_a_graph_and_a_local_task_are_saved_with_what_they_hold(client, monkeypatch):
    monkeypatch.setattr(
        "titan.sdk.graph.project_layout.layout_for", lambda *_, **__: None
    )  # not this repository

    @task(serializer="cloudpickle")
    def size(data: bytes = b"", extra: int = 0) -> int:
        return len(data) + extra

    @task
    def double(number: int) -> int:
        return number * factor

    factor = 2
    stored = await client.put(b"y" * 70_000)
    with pipeline("sizes") as graph:
        last = size.node(b"x" * 100_000, size.node(stored))
    assert [await client.pipelines.set("sizes", graph) for _ in range(2)] == [1, 1]
    assert await client.jobs.result(await client.pipelines.run("sizes"), last) == 170_000

    await client.pipelines.set("double", double)
    run = await client.pipelines.run("double", parameters={"number": "21"}, wait=True)
    assert await client.jobs.output(run, "double") == 42

    await client.pipelines.set("odd", task(id="odd")(lambda: SimpleNamespace(a=len)))
    expected = {
        "sizes": {"size": 70_000, "size-2": 170_000},
        "odd": {"odd": SimpleNamespace(a=len)},
    }
    assert await run.results() == {"double": 42}
    for name, results in expected.items():
        assert await (await client.pipelines.run(name)).results() == results
    async with AsyncClient() as other:
        assert await (await other.pipelines.run("sizes")).results() == expected["sizes"]
        with pytest.raises(UserError, match="pickled"):
            await (await other.pipelines.run("odd")).results()


async def test_a_deploy_neither_breaks_a_schedule_nor_replaces_another_task(client, tmp_path):
    async def deploy(file: str, parameters: str, *words: str) -> tuple[int, str]:
        (tmp_path / file).write_text(f"def main({parameters}): ...")
        code, _, said = await titan("deploy", f"{file}:main", *words, cwd=tmp_path)
        return code, said

    cron = "--cron", "0 0 1 1 *"
    assert (await deploy("sales.py", "", *cron))[0] == 0
    code, said = await deploy("sales.py", "who: str")
    assert (bool(code), "who is required" in said) == (True, True), said
    for words in (), cron:
        code, said = await deploy("hr.py", "", *words)
        assert (bool(code), "sales.main" in said) == (True, True), said
    assert (await client.pipelines.get("main")).version == 1
    assert (await deploy("sales.py", "who: str", *cron, "--param", "who=me"))[0] == 0
    assert (await deploy("sales.py", ""))[0] != 0
    both, paris = "who: str, n: int = 1", "Europe/Paris"
    for parameters, words, wanted in (
        (both, ("--param", "n=2", "--timezone", paris), {"who": "me", "n": "2"}),
        (both, (), {"who": "me", "n": "2"}),
        ("who: str", ("--param", "who=you"), {"who": "you"}),
    ):
        code, said = await deploy("sales.py", parameters, "--cron", "0 0 2 1 *", *words)
        (kept,) = await client.schedules.list()
        assert (code, kept.spec.cron, kept.spec.timezone) == (0, "0 0 2 1 *", paris), said
        assert {name: str(one) for name, one in kept.parameters.items()} == wanted
    assert "n=2" in said


async def test_the_date_parameter_of_a_manual_run_is_its_date(client, project):
    target = "src/shop/flows.py:weekday"
    assert (await titan("deploy", target, cwd=project))[0] == 0
    for name, day in ("weekday", "2026-12-01"), (target, "2026-12-02"):
        code, _, said = await titan("run", name, "--param", f"day={day}", cwd=project)
        assert code == 0, said
    assert {one.date for one in await client.runs.list()} == {"2026-12-01", "2026-12-02"}


async def test_a_program_that_hides_a_saved_pipeline_says_so(client, tmp_path):
    (tmp_path / "p.yaml").write_text("jobs: [{id: a, command: 'false'}]")
    await client.pipelines.set("true", tmp_path / "p.yaml")
    for words, is_warned in ((["true"], True), (["-d", "true"], True), (["--", "true"], False)):
        code, _, said = await titan("run", *words, cwd=tmp_path)
        assert (code, "titan pipelines run true" in said) == (0, is_warned), said


READERS = """
from titan.sdk import task
@task(cache="1h")
def given(path: str): return open(path).read()
"""


async def test_a_cached_task_reads_an_outside_file_again(client, tmp_path):
    (project := tmp_path / "p").mkdir()
    (project / "flows.py").write_text(READERS)
    file = tmp_path / "in.txt"
    for text in "ab":
        file.write_text(text)
        assert (await titan("run", "flows.py:given", "--param", f"path={file}", cwd=project))[
            0
        ] == 0
    assert {await client.jobs.output(one.id, "given") for one in await client.runs.list()} == {
        *"ab"
    }


async def test_a_rewritten_file_that_triggers_a_cached_job_is_read_again(client, tmp_path):
    (project := tmp_path / "p").mkdir()
    trigger = {"files": f"{tmp_path}/*.txt", "every": "1s", "with": {"n": "${{ event.name }}"}}
    job = {"id": "a", "cache": "1h", "command": f"cat {tmp_path}/in.txt > $TITAN_OUTPUT"}
    document = {"name": "p", "parameters": {"n": ""}, "triggers": {"t": trigger}, "jobs": [job]}
    (project / "p.yaml").write_text(json.dumps(document))
    assert (await titan("deploy", "p.yaml", cwd=project))[0] == 0
    for count, text in enumerate(("a", "bb"), 1):
        (tmp_path / "in.txt").write_text(text)
        assert [*(await outputs(client, "a", count)).values()] == [text]


BUILT = """
import datetime, sys
from titan.sdk import TitanClient, pipeline, task
@task
def show(row): return str(datetime.datetime.now())
if __name__ == "__main__":
    with pipeline("built") as graph:
        show(1), {}
    TitanClient().pipelines.set("built", graph)
"""


@pytest.mark.parametrize(
    ("calls", "named"),
    [
        ("", []),
        ("show.map([1])", ["UserError"]),
    ],
)
async def test_saving_a_graph_names_what_its_runs_would_lack(client, tmp_path, calls, named):
    (tmp_path / "main.py").write_text(BUILT.format(calls))
    child = await asyncio.create_subprocess_exec(sys.executable, "main.py", cwd=tmp_path, stderr=-1)
    said = (await child.communicate())[1].decode()
    assert [*{*re.findall(r"UserError", said)}] == named, said
    assert bool(await client.pipelines.list()) == ("map" not in calls)
