"""Runs for a date on a real cluster."""

from __future__ import annotations

import asyncio
from datetime import date
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.pipelines import write_pipeline
from tests.cluster.test_gates import call

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]


async def test_a_backfill_runs_exactly_the_dates_that_lack_a_run(shared: Cluster, tmp_path: Path):
    path, client = tmp_path / "daily.yaml", shared.client
    command = "echo $TITAN_RUN_DATE $TITAN_PARAM_day ${{ run.interval_end }}"
    schedule = {"cron": "30 2 * * *", "timezone": "Europe/Berlin", "paused": True}
    write_pipeline(
        path,
        [{"id": "load", "command": command, "cache": "1d"}],
        parameters={"day": {"type": "date", "required": True}},
        schedule=schedule | {"parameters": {"day": "${{ add_days(run.date, -1) }}"}},
    )
    await call(shared, "deploy", str(path))
    await (await client.pipelines.run("daily", date=date(2026, 3, 28))).wait(60)
    times = await client.schedules.backfill("daily", dates="2026-03-27..2026-03-29", missing=True)
    assert [one.day for one in times] == [27, 29]
    while (await client.schedules.get("daily")).backfill_until_ms:
        await asyncio.sleep(0.05)
    said = []
    for run in await client.runs.list(pipeline="daily"):
        await client.runs.wait(run.id, timeout=60)
        said.append((await client.jobs.logs(run.id, "load")).strip())
    assert sorted(said) == [
        "2026-03-27 2026-03-26 2026-03-27T02:30:00+01:00",
        "2026-03-28 2026-03-27 2026-03-28T02:30:00+01:00",
        "2026-03-29 2026-03-28 2026-03-29T03:00:00+02:00",
    ]


async def test_cancelling_a_pipeline_stops_its_backfill(shared: Cluster, tmp_path: Path):
    path, client = tmp_path / "slow.yaml", shared.client
    write_pipeline(
        path, [{"id": "ask", "type": "gate"}], schedule={"cron": "@daily", "paused": True}
    )
    await call(shared, "deploy", str(path))
    await client.schedules.backfill("slow", dates="2026-03-01..2026-03-12")
    while len((await client.schedules.get("slow")).live) < 4:
        await asyncio.sleep(0.05)
    await call(shared, "repair", "--pipeline", "slow", "--action", "cancel", "--wait")
    assert not (await client.schedules.get("slow")).backfill_until_ms
    assert [run.state for run in await client.runs.list(pipeline="slow")] == ["CANCELLED"] * 4


async def test_a_dependent_pipeline_is_backfilled_by_its_own_name(shared: Cluster, tmp_path: Path):
    jobs, client = [{"id": "load", "command": "true"}], shared.client
    write_pipeline(up := tmp_path / "up.yaml", jobs)
    write_pipeline(down := tmp_path / "down.yaml", jobs, triggers={"d": {"upstream": ["up"]}})
    await call(shared, "pipelines", "save", str(up))
    await (await client.pipelines.run("up", date=date(2026, 3, 28))).wait(60)
    await call(shared, "deploy", str(down))
    times = await client.schedules.backfill("down", dates="2026-03-27..2026-03-29", dry_run=True)
    assert [one.day for one in times] == [28]
    await call(shared, "schedules", "backfill", "down", "--dates", "2026-03-27..2026-03-29")
    while not (runs := await client.runs.list(pipeline="down")):
        await asyncio.sleep(0.05)
    assert [run.date for run in runs] == ["2026-03-28"]


async def test_another_team_rebuilds_once_from_a_shared_table(shared: Cluster, tmp_path: Path):
    client, home = shared.client, shared.client._session.transport.namespace
    there = "--namespace", f"{home}-finance"
    jobs = [{"id": "load", "command": "true", "produces": "raw.sales"}]
    write_pipeline(up := tmp_path / "up.yaml", jobs, schedule={"cron": "@daily", "paused": True})
    trigger = {"upstream": [{"table": f"{home}/raw.sales"}], "merge_dates": True}
    command = f"echo $TITAN_RUN_DATES ${{{{ len(run.dates) }}}} > new; mv new {tmp_path}/seen"
    down = write_pipeline(
        tmp_path / "down.yaml", [{"id": "all", "command": command}], triggers={"d": trigger}
    )
    await call(shared, "deploy", str(up))
    await call(shared, "deploy", str(down), *there)
    await call(shared, "tables", "share", "raw.sales", "--with", there[1])
    trial = "run", str(down), "--date", "2026-03-02", "--upstream-from", home, *there
    assert "raw.sales 2026-03-02 (has no run)" in await call(shared, *trial, code=5)
    await client.schedules.backfill("up", dates="2026-03-01..2026-03-06")
    while not (tmp_path / "seen").exists():
        await asyncio.sleep(0.05)
    days = ",".join(f"2026-03-0{day}" for day in range(1, 7))
    assert (tmp_path / "seen").read_text() == f"{days} 6\n"
    assert f"are good in {home}" in await call(shared, *trial)
    assert await client.tables.unshare("raw.sales", with_=there[1]) == []
