"""Files arrive as they were, and are not lost when a job fails."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from pathlib import Path

import pytest

from tests.cluster import forks
from tests.cluster.cluster import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

ARTIFACTS = """
name: artifacts
defaults: {retries: 0}
jobs:
  - id: build
    foreach: [1, 300]  # listed in the state, and packed
    command: |
      mkdir -p m$TITAN_ITEM/{pkg,.bin}; cd m$TITAN_ITEM
      echo code > pkg/cli; touch -d @1000 pkg/cli $(seq $TITAN_ITEM)
      ln -s pkg alias; ln -s ../alias/cli .bin/cli; ln -s "$PWD/pkg/cli" absolute; ln -s .. pkg/up
    artifacts: {out: ["m*", {path: absent, optional: true}]}
  - id: use
    depends_on: [build]
    command: |
      for m in m1 moved; do echo $(readlink $m/{.bin/cli,absolute,pkg/up}; stat -c %Y $m/pkg/cli); done
    artifacts: {in: ["build:m1", "build:m300 -> moved", {path: "build:absent", optional: true}]}
  - id: part
    depends_on: [build]
    command: cat m1/.bin/cli m300/alias/cli
    artifacts: {in: ["build:m1/.bin", "build:m300/alias"]}
  - {id: red, command: "echo red > a.xml; exit 3", artifacts: {out: [a.xml, absent]}}
  - {id: half, command: "echo half > b.xml", artifacts: {out: [b.xml, absent]}}
  - {id: slow, command: "echo slow > c.xml; sleep 99", timeout: 2s, artifacts: {out: [c.xml]}}
  - id: merge
    depends_on: [red, half, slow]
    trigger_rule: all_done
    command: cat *.xml
    artifacts: {in: ["red:*.xml", "half:*.xml", "slow:*.xml"]}
  - id: resume
    retries: 1
    command: cd $TITAN_CHECKPOINT_DIR; stat -c %Y a || { touch -d @2000 a; exit 1; }
"""
FLOW = """
import os, shop
from titan.sdk import TitanClient, task
@task
def read():
    return shop.NAME, open("config").read(), os.path.exists("flow.py")
if __name__ == "__main__":
    with TitanClient() as client:
        print(*client.submit(read).result())
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "project").mkdir()
    return tmp_path / "project"


async def shell(line: str, cluster: Cluster, folder: Path) -> str:
    process = await asyncio.create_subprocess_shell(
        f'titan() {{ {forks.program()} "$@"; }}; {line}',
        cwd=folder,
        env={**os.environ, "TITAN_MASTERS": cluster.addresses[0]},
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    return (await process.communicate())[0].decode()


async def test_artifacts_keep_links_and_times_and_survive_a_failure(
    shared: Cluster, project: Path
) -> None:
    (project / "p.yaml").write_text(ARTIFACTS)
    said = await shell("titan run p.yaml --out '*.xml' --out m300; echo $?", shared, project)
    assert said.endswith("\n1\n"), said
    logs = shared.client.jobs.logs
    assert await logs("use") == "../alias/cli pkg/cli .. 1000\n" * 2, said
    assert await logs("part") == "code\ncode\n", said
    assert await logs("merge") == "red\nhalf\nslow\n", said
    assert await logs("resume") == "2000\n"
    assert (await shared.client.jobs.get("red")).reason == "exit code 3"
    assert (await shared.client.jobs.get("half")).state == "FAILED"
    assert (project / "a.xml").read_text() == "red\n"
    assert (project / "m300/.bin/cli").readlink() == Path("../alias/cli")
    assert (project / "m300/.bin/cli").stat().st_mtime == 1000


async def test_folders_keep_their_times_also_in_a_reused_copy(shared, project):
    (project / "runs/a").mkdir(parents=True), (project / "runs/b").mkdir()
    (project / "runs/a/x").touch()
    line = "stat -c %Y runs/a runs/b; rm runs/a/x; touch runs/b"
    (project / "p.yaml").write_text(f"name: p\njobs: [{{id: a, command: {line}}}]")
    for times in (1000, 2000), (1000, 2000), (3000, 2000):
        for name, one in zip("ab", times, strict=True):
            os.utime(project / "runs" / name, (one, one))
        run = await shared.client.runs.submit_yaml(project / "p.yaml", wait=True)
        assert tuple(map(int, (await shared.client.jobs.logs(run, "a")).split())) == times


async def test_a_project_arrives_as_it_is_and_titan_run_says_what_does_not(
    shared: Cluster, project: Path
) -> None:
    client, file = shared.client, project / "p.yaml"
    file.write_text("name: p\njobs: [{id: a, command: stat -c %Y p.yaml}]")
    for mtime in (1000, 2000):  # the same bundle, whose workspace is cached
        os.utime(file, (mtime, mtime))
        assert (
            await client.jobs.logs(await client.runs.submit_yaml(file, wait=True), "a")
            == f"{mtime}\n"
        )
    await client.pipelines.set("p", file)
    run = await client.pipelines.run("p")
    await run.wait()
    assert await client.jobs.logs(run, "a") == "2000\n"

    setup = "echo in.csv > .gitignore; touch in.csv ../far.csv"
    job = ": in.csv ../far.csv; echo new > out; echo changed > p.yaml"
    said = await shell(f"{setup}; echo x | titan run -- '{job}'", shared, project)
    for text in (
        "titan run -i",
        "in.csv is not uploaded",
        "far.csv is not uploaded",
        "out, p.yaml",
    ):
        assert text in said
    files = await client.artifacts.download(
        re.findall(r"--run (r-\w+)", said)[0], to=project / "got"
    )
    assert [one.read_text() for one in files] == ["new\n", "changed\n"]
    (project / "in.csv").unlink()  # every submission would name it

    for name, text in {
        "pyproject.toml": "",
        "config": "root",
        "src/shop/__init__.py": "NAME = 'shop'",
        "scripts/flow.py": FLOW,
    }.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    line = f"PYTHONPATH=src {sys.executable} scripts/flow.py"
    assert await shell(line, shared, project) == "shop root False\n"
