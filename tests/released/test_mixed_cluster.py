"""A client and a master of 0.7.0 or of this release, with one worker of each."""

import asyncio
import json
import os
import shutil
import sys
from pathlib import Path

import pytest
import pytest_asyncio

from tests.cluster import test_upgrade as upgrade
from tests.cluster.cluster import Cluster, running, titan
from tests.cluster.test_upgrade import PATIENCE_S
from titan import __version__

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(400),
    pytest.mark.asyncio(loop_scope="module"),
]

OLD, NEW = "0.7.0", __version__


@pytest.fixture(scope="module")
def old():
    yield from upgrade.forked(upgrade.LATEST)


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=["old-master", "new-master"])
async def mixed(request, tmp_path_factory, old):
    cluster = Cluster(tmp_path_factory.mktemp("mixed") / "c", masters=1, workers=2, slots=4)
    masters, workers = cluster.masters, cluster.workers
    new_master = masters[0].with_options("--hold-version")
    masters[0] = masters[0].with_options(env=old)
    workers[0] = workers[0].with_options("--tag", "OLD", "--env", "PYTHONPATH", env=old)
    workers[1] = workers[1].with_options("--tag", "NEW")
    async with running(cluster):
        if request.param == "new-master":
            masters[0] = await upgrade.replace(masters[0], new_master)
            await cluster.wait_ready(timeout_s=PATIENCE_S)
        yield cluster


def variables(cluster, release):
    return {**release, "TITAN_MASTERS": ",".join(cluster.addresses)}


def expected(here, there):
    return {
        "recursive": [here, there, here],
        "detached": [there],
        "raised": "KeyError('k')",
        "returned": ["a", {"concurrency": 8}],
        "suspended": [[here, here, NEW], ["first", "call leaf", "waits", "second"]],
    }


@pytest.mark.parametrize(
    "client",
    [OLD, NEW],
)
async def test_the_calls_of_a_script_cross_between_releases(mixed, old, tmp_path, client):
    (project := tmp_path / "project").mkdir()
    script = shutil.copy(Path(__file__).with_name("mixed_calls.py"), project)
    process = await asyncio.create_subprocess_exec(
        sys.executable, script, str(tmp_path), cwd=project,
        env={**os.environ, **variables(mixed, old if client == OLD else {})},
        stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
    )  # fmt: skip
    try:
        out, err = await asyncio.wait_for(process.communicate(), 3 * PATIENCE_S)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode == 0, err.decode()
    assert json.loads(out) == {
        "nested": [NEW, OLD, NEW],
        "OLD": expected(OLD, NEW),
        "NEW": expected(NEW, OLD),
    }


async def test_each_release_restores_and_continues_the_backups_of_the_other(mixed, old, tmp_path):
    async def succeed(release, *words):
        code, out, err = await titan(*words, env=variables(mixed, release), timeout_s=PATIENCE_S)
        assert code == 0, out + err
        return out

    place, report = str(tmp_path / "backups"), tmp_path / "report.txt"
    for number, (writer, reader) in enumerate([(old, {}), ({}, old), (old, {})]):
        report.write_text(f"figures {number}")
        await succeed(writer, "artifacts", "publish", "report", str(report))
        await succeed(writer, "cluster", "backups", "create", "--to", place, "--keep", "2")
        data = tmp_path / f"restored-{number}"
        assert "missing" not in await succeed(
            reader, "cluster", "restore", place, "--data", str(data)
        )
        files = [one.read_bytes() for one in data.rglob("*") if one.is_file()]
        assert any(report.read_bytes() in one for one in files)
    for release in (old, {}):
        listed = await succeed(release, "cluster", "backups", "list", place, "--json")
        assert len(json.loads(listed)) == 2
