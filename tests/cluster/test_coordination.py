"""The commands for watches, locks and signals, on a real cluster."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from tests.cluster import forks
from tests.cluster.cluster import Cluster, titan
from titan.sdk import AsyncClient, TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
TASK = """
from titan.sdk import current
me = current()
for _ in range(3):
    me.progress(0.5, "half way")
first = me.wait_signal("go", timeout=60)
with me.commit() as c:
    c.store_put("told", first.payload["n"])
    c.set_output(first.payload)
"""


async def test_a_task_is_told_by_the_command_line_and_what_it_does_is_shown(
    shared: Cluster, tmp_path: Path
) -> None:
    client, masters = shared.client, ",".join(shared.addresses)
    script = tmp_path / "task.py"
    script.write_text(TASK)
    run = await client.runs.submit("n", [TitanJob("a", script)])

    async def call(*arguments: str, code: int = 0) -> str:
        got, out, err = await titan(*arguments, "--masters", masters)
        assert got == code, (got, out, err)
        assert "Traceback" not in err
        return out if code == 0 else err

    async def progress() -> float | None:
        return (await client.jobs.get("a", run=run)).progress

    await shared.wait_until(progress, lambda seen: seen == 0.5, timeout_s=20)
    assert "50% half way" in await call("jobs", run.id)
    assert json.loads(await call("jobs", run.id, "--json"))[0]["note"] == "half way"
    assert "is not JSON" in await call("signal", f"{run.id}/a", "go", "{", code=2)
    assert "no job" in await call("signal", f"{run.id}/b", "go", code=4)
    before = await run.signal("other")  # they are numbered across the cluster
    assert (await call("signal", f"{run.id}/a", "go", '{"n": 7}')).strip() == str(before + 1)
    assert await run.wait(30) == "COMPLETED"
    assert await client.jobs.output(run, "a") == {"n": 7}
    assert await client.store.get("told") == "7"
    assert "has ended" in await call("signal", run.id, "go", code=5)

    async with client.locks.hold("l", data="here"):
        (listed,) = json.loads(await call("locks", "list", "--json"))
        assert (listed["name"], listed["holders"][0]["data"]) == ("l", "here")
        assert "here" in await call("locks", "list")
    await watch_from_the_command_line(client, masters)


async def watch_from_the_command_line(client: AsyncClient, masters: str) -> None:
    process = await asyncio.create_subprocess_exec(
        *(forks.program(), "store", "watch", "told"),
        *("--json", "--masters", masters),
        stdout=asyncio.subprocess.PIPE,
    )
    assert process.stdout is not None
    try:
        async with asyncio.timeout(20):
            first = json.loads(await process.stdout.readline())
            assert (first["key"], first["value"]) == ("told", "7")
            await client.store.delete("told")
            second = json.loads(await process.stdout.readline())
            assert (second["key"], second["gone"]) == ("told", True)
            assert second["index"] > first["index"]
    finally:
        process.kill()
        await process.wait()
