"""Archived runs behind the same methods, routes and commands, on a real master with a real worker."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch

import aiohttp
import pytest

from tests.cluster import forks
from tests.cluster.cluster import NO_ENGINE, titan, wait_until
from tests.fsm.driver import job
from tests.master.archives import as_in_memory
from tests.master.one_master import OneMaster, one_master
from tests.master.stored_blobs import damage_packed, digests_in
from titan import limits
from titan.api.namespaces import RemoveNamespace
from titan.api.retention import SetPipelineRetention
from titan.api.runs import CancelRun, SubmitRun
from titan.api.storage import PruneRuns
from titan.cli.local import quiet_ports
from titan.cli.monitor import outputs
from titan.errors import Conflict, NotFound, Unavailable
from titan.fsm.cluster import audit
from titan.ids import new_run_id
from titan.master.backups.restoring import restore
from titan.master.blobs.packs import Packs
from titan.master.history.archiver import Archiver
from titan.mcp.operations import OverviewTools
from titan.mcp.runs import RunTools
from titan.mcp.service import Limits, Service
from titan.sdk import AsyncClient, TitanJob

pytestmark = pytest.mark.cluster

PIPELINE = """
name: etl
parameters: {day: {default: ""}}
jobs:
  - id: small
    command: echo hello; echo 7 > "$TITAN_OUTPUT"; echo report > out.md
    artifacts: {out: [out.md]}
  - id: large
    depends_on: [small]
    command: seq 5000; seq 20000 > "$TITAN_OUTPUT"
"""
ARTIFACT = "/jobs/small/artifacts/file?path=out.md"
OF_RUN = ("", "/jobs", "/jobs/small", "/jobs/small/spec", "/jobs/small/log", "/jobs/large/log")
OF_RUN += ("/jobs/small/output", ARTIFACT, "/results", "/graph")
OF_RUN += ("/jobs/small/why", "/source", "/notes", "/log/search?text=hello", "/comparison")
ACROSS = ("runs", "search/runs?word=etl", "activity/pipelines", "pipelines/etl/history")
ACROSS += ("pipelines/etl/history?fold=true", "pipelines/etl/grid?by=day", "pipelines/etl/series")
ACROSS += ("usage", "usage/csv?by=pipeline")


@asynccontextmanager
async def worker_of(master: OneMaster, folder: Path) -> AsyncIterator[None]:
    arguments = ("worker", "--masters", master.config.listen, "--data", folder / "w", *NO_ENGINE)
    with (folder / "worker.log").open("ab") as log:
        process = await asyncio.to_thread(
            forks.spawn, arguments, stdout=log, stderr=log, env=os.environ, dies_with_tests=True
        )
    try:
        yield
    finally:
        process.send_signal(15)
        await asyncio.to_thread(process.wait, 60)


async def everything(master: OneMaster, client: AsyncClient, run: str) -> dict[str, Any]:
    paths = (*(f"runs/{run}{one}" for one in OF_RUN), f"namespaces/of-run/{run}", *ACROSS)
    found: dict[str, Any] = {}
    async with aiohttp.ClientSession(f"http://{master.config.http}/api/v1/") as http:
        for path in paths:
            async with http.get(path) as answer:
                text = await answer.text()
                assert (answer.status, answer.headers.get("Titan-Incomplete")) == (200, None), text
                found[path] = text.replace('"archived":true', '"archived":false')
    await the_usage_is(client, master, csv=found["usage/csv?by=pipeline"])
    found["runs"] = as_in_memory(await client.runs.list())
    found["jobs"] = await client.jobs.list(run)
    found["log"] = await client.jobs.logs(run, "large")
    found["files"] = await client.runs.artifacts(run)
    status = await titan("wait", run[-6:], "--masters", master.config.listen, timeout_s=120)
    return found | {"status": status[0]}


async def the_usage_is(client: AsyncClient, master: OneMaster, *, csv: str) -> None:
    report = await client.usage(by="pipeline")
    assert [(one.pipeline, one.runs, one.started) for one in report.rows] == [("etl", 3, 3)]
    words = ("usage", "--by", "pipeline", "--csv", "--masters", master.config.listen)
    assert (await titan(*words, timeout_s=120))[1].splitlines() == csv.splitlines()


async def refuses_expired(client: AsyncClient, run: str, *, to: Path) -> None:
    with pytest.raises(NotFound, match="expired"):
        await client.jobs.logs(run, "small")
    with pytest.raises(NotFound):  # although its blob is still there
        await client.artifacts.download(run, to=to)
    with pytest.raises(NotFound, match="expired"):
        await client.artifacts.get("small:out.md", to, run=run)
    assert await client._session.artifacts.fetch("small:out.md", to, run) is None


async def test_a_history_outlasts_memory_its_index_and_its_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Archiver, "period_s", 0.02)
    monkeypatch.setattr(limits, "HISTORY_CHECK_S", 0.02)
    monkeypatch.setattr(limits, "HISTORY_WAIT_S", 60)
    monkeypatch.setattr(audit, "AUDIT_KEPT_PER_KIND", 1)
    monkeypatch.setattr(limits, "AUDIT_SEGMENT_ENTRIES", 1)
    (project := tmp_path / "project").mkdir()
    (file := project / "pipeline.yaml").write_text(PIPELINE)
    old, new = tmp_path / "old", tmp_path / "new"
    async with one_master(old) as master, AsyncClient(master.config.listen) as client:

        async def submit(day: int) -> str:
            given = {"parameters": {"day": f"2026-01-0{day}"}, "idempotency_key": f"day {day}"}
            return (await client.runs.submit_yaml(file, wait=True, **given)).id

        async with worker_of(master, tmp_path):
            runs = [await submit(day) for day in (1, 2, 3)]
        before = await everything(master, client, runs[1])
        monkeypatch.setattr(limits, "FINISHED_RUNS_MAX", 0)
        monkeypatch.setattr(limits, "HISTORY_SEGMENT_RUNS", 3)
        await wait_until(client.runs.list, lambda all_: all_[0].archived, timeout_s=60)
        assert await everything(master, client, runs[1]) == before
        assert await submit(2) == runs[1]
        async with AsyncClient(master.config.listen, namespace="other") as other:
            assert await other.runs.list() == []
            with pytest.raises(NotFound):
                await other.runs.get(runs[1])

    address = master.config.listen
    restore(old, data=new, address=address, now_ms=1_790_000_000_000)
    async with one_master(new, listen=address) as master, AsyncClient(address) as client:
        assert await everything(master, client, runs[1]) == before
        code, out, _ = await titan("audit", "--export", "--masters", address, timeout_s=120)
        assert (code, [json.loads(line)["object"] for line in out.splitlines()]) == (0, runs[::-1])
        async with worker_of(master, tmp_path):
            await archived_runs_serve_as_sources(client, runs[1:], file=file, address=address)
            await client.jobs.retry(runs[0], "large")
            await wait_until(lambda: client.runs.get(runs[0]), lambda run: run.over, timeout_s=60)
        assert (await client.jobs.get("large", run=runs[0])).attempts == 2
        assert await client.jobs.logs(runs[0], "small") == "hello\n"
        monkeypatch.setattr("titan.master.history.writing._RESTORED_S", 0)
        await client.cluster.retention.set(for_=0.001, records_for=3600)
        await wait_until(
            lambda: client.runs.get(runs[1]), lambda run: run.files_expired, timeout_s=60
        )
        await refuses_expired(client, runs[1], to=tmp_path / "expired")
        async with aiohttp.request(
            "GET", f"http://{master.config.http}/api/v1/runs/{runs[1]}{ARTIFACT}"
        ) as answer:
            assert answer.status == 404
        assert await client.runs.artifacts(runs[1]) == before["files"]
        with pytest.raises(NotFound):
            await client.runs.search_logs(runs[1], "hello")
        assert (await titan("logs", runs[1], "--masters", address, timeout_s=120))[0] == 4
        with pytest.raises(Conflict):
            await client.jobs.retry(runs[1], "large")
        await others_hear_of_the_expiry(master, client, runs[1])
        await small_outputs_outlast_large_ones(client, runs[1])

    await a_lost_segment_is_named(old, address=address, run=runs[1])


async def archived_runs_serve_as_sources(client, runs, *, file: Path, address: str) -> None:
    assert [(await client.runs.get(one)).archived for one in runs] == [True, True]
    words = ("exec", "--masters", address, f"{runs[0]}/small", "--", "echo", "again")
    assert (await titan(*words, timeout_s=120))[:2] == (0, "again\n")
    only = await client.runs.submit_only(file, "large", inputs_from=runs[1])
    assert (await only.wait(), await client.jobs.output(only.id, "small")) == ("COMPLETED", 7)


async def small_outputs_outlast_large_ones(client: AsyncClient, run: str) -> None:
    """An expired file is readable until it is collected."""
    with patch.object(client._session.blobs, "fetch", side_effect=NotFound("no such blob")):
        rows = await outputs._of_run(client, run)
        with pytest.raises(NotFound, match="expired"):
            await client.jobs.output(run, "large")
    assert [(one["output"], one.get("expired")) for one in rows] == [(7, None), (None, ["output"])]


async def others_hear_of_the_expiry(master: OneMaster, client: AsyncClient, run: str) -> None:
    url = f"http://{master.config.http}/api/v1/runs/{run}/results"
    async with aiohttp.request("GET", url) as answer:
        assert (await answer.json()).get("files_expired")
        assert "Titan-Incomplete" in answer.headers
    service = Service(client, name="", limits=Limits())
    assert "expired" in await RunTools(service).show_run(run)
    told = await OverviewTools(service).get_job_output("small", run)
    assert ("7" in told.split(), "expired" in told, "out.md" in told) == (True, True, False)


async def a_lost_segment_is_named(old: Path, *, address: str, run: str) -> None:
    shutil.rmtree(old / "history")
    packs = Packs(old / "blobs", is_read_only=True)
    (segment,) = (key for key in digests_in(old) if (packs.read(key) or b"")[:8] == b"TITANSEG")
    damage_packed(old, segment)
    async with one_master(old, listen=address), AsyncClient(address, deadline=3) as client:
        with pytest.raises(Unavailable, match=segment[:16]):
            await client.runs.get(run)
        (item,) = (one for one in (await client.get_attention()).items if one.kind == "storage")
        assert (item.subject, segment[:16] in item.cause) == ("history of default", True)
        assert segment[:16] in (await titan("doctor", "--masters", address, timeout_s=120))[1]
        place = str(old.with_name("backups"))
        code, _, err = await titan(
            "cluster", "backups", "create", "--to", place, "--masters", address, timeout_s=120
        )
        assert (code, segment[:16] in err) == (69, True)
    restoring = ("cluster", "restore", place, "--data", str(old.with_name("last")))
    code, out, _ = await titan(*restoring, timeout_s=120)
    assert (code, segment[:16] in out) == (69, True)


async def whole_history(master: OneMaster) -> list[Any]:
    """All runs, their jobs and their usage, from this master's own state and index."""
    async with aiohttp.ClientSession(f"http://{master.config.http}/api/v1/") as http:

        async def get(path: str) -> Any:
            async with http.get(path) as answer:
                is_whole = answer.ok and "Titan-Incomplete" not in answer.headers
                return await answer.json() if is_whole else None

        runs = await wait_until(lambda: get("runs?consistent=true"), bool, timeout_s=60)
        jobs = [await get(f"runs/{one['id']}/jobs") for one in runs["items"]]
        assert all(jobs)
        return [runs, jobs, await get("usage")]


async def test_the_whole_history_outlasts_a_masters_disk_and_comes_back_from_a_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Archiver, "period_s", 0.02)
    for name, value in (
        ("FINISHED_RUNS_MAX", 2),
        ("HISTORY_SEGMENT_RUNS", 3),
        ("HISTORY_CHECK_S", 0.02),
    ):
        monkeypatch.setattr(limits, name, value)
    first, second, place = tmp_path / "first", tmp_path / "second", tmp_path / "backups"
    async with one_master(first) as old, AsyncClient(old.config.listen) as client:
        for n in range(11):
            run = await client.runs.submit(f"p{n % 2}", [TitanJob(f"j{n}", command=["true"])])
            await client.runs.cancel(run.id)
        await wait_until(client.runs.list, lambda runs: runs[2].archived, timeout_s=60)
        before = await whole_history(old)
        policy = ("cluster", "retention", "get", "--json", "--masters", old.config.listen)
        assert json.loads((await titan(*policy, timeout_s=120))[1])["archived_runs"] == 9
        backup = (
            "cluster",
            "backups",
            "create",
            "--to",
            str(place),
            "--masters",
            old.config.listen,
        )
        assert (await titan(*backup, timeout_s=120))[0] == 0
        async with one_master(second, join=(old.config.listen,)) as new:
            assert await whole_history(new) == before  # with the segments of the other master
    assert [one["archived"] for one in before[0]["items"]] == [False] * 2 + [True] * 9

    # The disk that the segments were written on is gone: the other master alone has them all.
    shutil.rmtree(first)
    for source in (second, place):
        address, data = f"127.0.0.1:{quiet_ports(1)[0][0]}", tmp_path / f"from-{source.name}"
        restoring = ("cluster", "restore", str(source), "--data", str(data), "--listen", address)
        code, out, err = await titan(*restoring, timeout_s=120)
        assert code == 0, out + err
        async with one_master(data, listen=address) as master:
            assert await whole_history(master) == before


async def test_every_reader_says_so_exactly_when_runs_of_its_period_were_deleted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with (
        one_master(tmp_path) as master,
        AsyncClient(master.config.listen) as client,
        AsyncClient(master.config.listen, namespace="team") as team,
        aiohttp.ClientSession(f"http://{master.config.http}/api/v1/") as http,
    ):

        async def cancelled(by: AsyncClient, name: str, day: int) -> int:
            await asyncio.sleep(0.002)  # each has a millisecond of its own
            run, given = new_run_id(), {"parameters": {"day": f"2025-01-0{day}"}}
            await by._session.write(SubmitRun(run=run, name=name, jobs=(job("a"),), **given))
            await by._session.write(CancelRun(run=run))
            return (await by.runs.get(run)).created_ms

        async def says(*paths: str) -> dict[str, bool]:
            found = {}
            for path in paths:
                async with http.get(path) as answer:
                    assert answer.ok, await answer.text()
                    found[path] = "Titan-Incomplete" in answer.headers
            return found

        await cancelled(team, "other", 1)
        await team._session.write(PruneRuns())
        await client._session.write(RemoveNamespace(name="team"))
        gone = ("usage", "usage/csv", "runs?namespace=team", "audit?namespace=team")
        assert await says(*gone) == dict.fromkeys(gone, True)
        assert not any((await says(*ACROSS[:-2], "usage?only=default", "audit")).values())

        times = [await cancelled(client, "etl", day) for day in (1, 2, 3)]
        await client._session.write(SetPipelineRetention(name="etl", runs_max=2))
        await wait_until(client.runs.list, lambda runs: len(runs) == 2, timeout_s=60)
        grids = [f"pipelines/etl/{one}" for one in ("history?", "history?fold=true&", "series?")]
        grids.append("pipelines/etl/grid?by=day&")
        cut = ["runs", "runs?name=etl", "search/runs", "usage?only=default", "activity/timeline"]
        cut += [f"{one}limit=3" for one in grids]
        cut.append("pipelines/etl/grid?by=day&limit=3&until=2025-01-03")
        whole = [f"{one}?since_ms={times[1]}" for one in ("runs", "search/runs", "usage")]
        whole += ["runs?limit=2", "runs?name=other", "runs?state=running", "audit"]
        whole += [f"{one}limit=2" for one in grids]
        assert await says(*cut, *whole) == dict.fromkeys(cut, True) | dict.fromkeys(whole, False)
        async with http.get(f"runs?since_ms={times[1]}&until_ms={times[2]}") as answer:
            assert [one["created_ms"] for one in (await answer.json())["items"]] == times[1:2]

        tools = RunTools(Service(client, name="", limits=Limits()))
        second, third = (datetime.fromtimestamp(ms / 1000 + 1e-4, UTC) for ms in times[1:])
        for given, count, is_cut in (
            ({}, 2, True),
            ({"pipeline": "other"}, 0, False),
            ({"since": second.isoformat()}, 2, False),
            ({"until": third.isoformat(), "limit": 1}, 1, False),
        ):
            told = await tools.find_runs(**given)
            assert (told.count("run r-"), "incomplete" in told) == (count, is_cut), given
        for limit, warnings in ((2, 0), (3, 1)):
            caplog.clear()
            await client.runs.list(limit)
            assert caplog.text.count("incomplete") == warnings
        commands = {"runs --json": 1, "usage --csv": 1, "status": 0, "repair --pipeline etl": 1}
        for command, warnings in commands.items():
            at = ("--masters", master.config.listen)
            _, out, err = await titan(*command.split(), *at, timeout_s=120)
            assert ("incomplete" in out, err.count("incomplete")) == (False, warnings), command
        await client._session.write(PruneRuns())
        assert "pruning has deleted 2 runs" in (await titan("status", *at, timeout_s=120))[2]
        policy = await titan("cluster", "retention", "get", *at, timeout_s=120)
        assert "pruning has deleted 2 runs" in policy[1]


async def test_grids_and_plots_span_a_year_and_say_when_a_limit_cuts_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Archiver, "period_s", 0.02)
    for name, value in (
        ("FINISHED_RUNS_MAX", 0),
        ("HISTORY_SEGMENT_RUNS", 201),
        ("HISTORY_GRID_RUNS_MAX", 10),
        ("HISTORY_WAIT_S", 60),
    ):
        monkeypatch.setattr(limits, name, value)
    days = [str(date(2025, 1, 1) + timedelta(n)) for n in range(402)]
    async with (
        one_master(tmp_path) as master,
        AsyncClient(master.config.listen) as client,
        aiohttp.ClientSession(f"http://{master.config.http}/api/v1/pipelines/daily/") as http,
    ):

        async def get(path: str) -> tuple[Any, bool]:
            async with http.get(path) as answer:
                assert answer.ok
                return await answer.json(), "Titan-Incomplete" in answer.headers

        for day in days:
            run = new_run_id()
            given = {"parameters": {"day": day}, "date": day, "jobs": (job("a"),)}
            await client._session.write(SubmitRun(run=run, name="daily", **given))
            await client._session.write(CancelRun(run=run))
        await wait_until(client.runs.list, lambda runs: runs[0].archived, timeout_s=60)
        for limit, count, is_cut in ((366, 366, False), (1000, 400, True)):
            found, is_said = await get(f"series?limit={limit}")
            assert (len(found["runs"]), found["is_cut"], is_said) == (count, is_cut, is_cut)
            for fold in ("true", "false"):
                found, is_said = await get(f"history?limit={limit}&fold={fold}")
                assert (len(found["runs"]), is_said) == (count, is_cut)
        found, _ = await get(f"grid?by=day&limit=5&until={days[4]}")
        assert [(one["value"], one["runs"]) for one in found["columns"]] == [
            (d, 1) for d in days[:5]
        ]
        monkeypatch.setattr(limits, "HISTORY_GRID_RUNS_MAX", 380)
        found, _ = await get("grid?by=date&limit=5")
        assert [one["value"] for one in found["columns"] if one["run"]] == days[-5:]
        found, _ = await get("grid?by=day&limit=366")
        assert [one["value"] for one in found["columns"] if one["run"]] == days[-366:]
