"""One volume passes through every kind of job on a `--run-as` worker of a secure cluster, and a restore."""

import tempfile
from pathlib import Path

import pytest

from tests.cluster.test_safe_cluster import Machines
from tests.exec.engines import IMAGE, IMAGE_WITH_USER, OPTIONS, make_engine, needs_bubblewrap
from tests.exec.other_users import why_no_job_users

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(240),
    pytest.mark.skipif(bool(why_no_job_users()), reason=why_no_job_users()),
    needs_bubblewrap,
]

WRITE = f"""
name: write
defaults:
  retries: 0
  command: echo $TITAN_JOB_ID >> var/data/log && touch cache/$TITAN_JOB_ID
  volumes: {{db: var/data, pip: {{path: cache, cache: true}}}}
jobs:
  - id: plain
    command: echo plain >> var/data/log; touch cache/plain; realpath $TITAN_VOLUME_DB > WHERE
  - {{id: sandbox, depends_on: plain, isolation: sandbox, python: /usr/bin/python3}}
  - {{id: user, depends_on: sandbox, isolation: container, image: "{IMAGE_WITH_USER}"}}
  - {{id: root, depends_on: user, isolation: container, image: "{IMAGE}"}}
  - id: spy
    depends_on: root
    volumes: []
    command: "! ls WORKER/volumes && ! cat $(cat WHERE)/log"
"""
READ = """
name: read
jobs:
  - id: read
    command: echo again >> data/log && echo $(cat data/log) $(ls cache)
    volumes: {db: data, pip: {path: cache, cache: true}}
    retries: 0
"""


async def test_every_kind_of_job_can_write_and_no_other_can_read():
    with tempfile.TemporaryDirectory() as name:  # pytest's own folders are closed to others
        folder = Path(name)
        folder.chmod(0o755)
        engine, machines = make_engine(folder), Machines(folder)
        options = [f"--container-option={one}" for one in OPTIONS]
        try:
            at = await machines.found(
                "--run-as", "nobody", "--container-engine", engine.command, *options
            )
            await use(machines, folder, at)
        finally:
            await machines.stop()


async def use(machines: Machines, folder: Path, at: list[str]) -> None:
    project = folder / "project"
    (project / "var/data").mkdir(parents=True)
    (project / "var/data/log").write_text("hidden\n")
    (project / "read.yaml").write_text(READ)
    where = folder / "where"
    where.touch()
    where.chmod(0o666)
    text = WRITE.replace("WORKER", str(folder / "w1")).replace("WHERE", str(where))
    (project / "write.yaml").write_text(text)
    for words in (
        ("run", str(project / "write.yaml")),
        ("volumes", "snapshot", "db"),
        ("volumes", "restore", "db", "--yes"),
        ("run", str(project / "read.yaml")),
    ):
        code, said = await machines.titan(*words, *at)
        assert code == 0, said
    _, said = await machines.titan("logs", "read", *at)
    assert "plain sandbox user root again plain" in said
