"""A project's environment from the command line and the SDK, through a cluster."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from pathlib import Path

import aiohttp
import pytest

from tests.cluster.cluster import Cluster, titan, wait_until
from tests.exec.test_project_environments import CODE, PYPROJECT
from tests.exec.wheels import make_wheel
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

FLOW = """
from titan.sdk import TitanClient, task

@task
def value() -> int:
    import shop
    return shop.tiny.VALUE

if __name__ == "__main__":
    print(TitanClient().submit(value).result())
"""


async def metrics(cluster) -> str:
    url = f"http://{cluster.masters[0].http}/metrics"
    async with aiohttp.ClientSession() as session, session.get(url) as answer:
        return await answer.text()


async def test_a_project_runs_as_it_is(single: Cluster, tmp_path) -> None:
    folder, env = tmp_path / "shop", {"TITAN_MASTERS": ",".join(single.addresses)}
    make_wheel(folder / "wheels", "tiny")
    (folder / "src/shop").mkdir(parents=True)
    (folder / "src/shop/__init__.py").write_text(CODE.format("one"))
    (folder / "pyproject.toml").write_text(PYPROJECT)
    (tmp_path / "data.csv").write_text("1,2\n")

    async def run(*words: str) -> tuple[int, str, str]:
        return await titan(*words, cwd=folder, env=env, timeout_s=90)

    code, _, err = await run("run", "--", "shop")
    assert (code, "--environment auto" in err) == (127, True)
    line = ("sh", "-c", 'shop | cut -c-6; cat "$0"', "../data.csv")
    code, out, err = await run("run", "--environment", "auto", "--in", "../data.csv", "--", *line)
    assert (code, out) == (0, "one 42\n1,2\n"), err
    assert "building the environment" in err
    assert "not uploaded" not in err

    leaves = "echo 1 > small; truncate -s 65M large"
    _, _, err = await run("run", "--setup", "mkdir deps; touch deps/a", "--", leaves)
    assert "kept on the worker for an hour: large" in err
    assert "it left behind: large, small;" in err
    get = err.partition("`titan ")[2].partition("`")[0].split()[:3]
    code, out, err = await run(*get, str(tmp_path / "got"))
    sizes = {Path(line).name: Path(line).stat().st_size for line in out.splitlines()}
    assert (code, sizes) == (0, {"small": 2, "large": 65 * 2**20}), err
    await wait_until(
        lambda: metrics(single), lambda text: "\ntitan_environments 2\n" in text, timeout_s=20
    )
    removed = (await single.client.environments.delete(None)).environments
    (entry,) = await single.client.audit(kind="environment")
    assert (entry.action, len(removed)) == ("environment.remove", 2)
    assert removed[0].id in entry.object
    assert entry.who.startswith("sdk")

    (folder / "pyproject.toml").write_text(f'{PYPROJECT}[tool.titan]\nenvironment = "auto"\n')
    (folder / "scripts").mkdir()
    (folder / "scripts/flow.py").write_text(FLOW)
    process = await asyncio.create_subprocess_exec(
        sys.executable, "scripts/flow.py", cwd=folder, env=os.environ | env, stdout=-1
    )
    assert (await process.communicate())[0] == b"42\n"

    listed = (await single.client.environments.list()).environments
    assert [(one.source, one.state) for one in listed] == [("pyproject.toml", "ready")]
    code, out, _ = await run("environments", "delete", listed[0].id[:6], "--json")
    assert [one["id"] for one in json.loads(out)["environments"]] == [listed[0].id]
    assert not (await single.client.environments.list()).environments

    go = tmp_path / "go"
    job = TitanJob("a", command="sleep 100", setup=f"until test -e {go}; do sleep 0.05; done")
    handle = await single.client.runs.submit("slow", [job])

    async def reason() -> str:
        return (await single.client.jobs.get("a", run=handle.id)).reason

    await single.wait_until(reason, lambda text: "running its setup" in text, timeout_s=30)
    assert (await single.client.jobs.why(handle.id, "a")).code == "building"
    go.touch()
    await single.wait_until(reason, lambda text: not text, timeout_s=30)
    await single.client.runs.cancel(handle.id)
