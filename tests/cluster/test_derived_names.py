"""A name that Titan derives never replaces the work of another project."""

from __future__ import annotations

import subprocess

import pytest

from tests.cluster.cluster import titan

pytestmark = pytest.mark.cluster

JOBS = "jobs: [{id: a, command: 'echo WORD'}]"
SCRIPT, TASK = {"nightly.sh": "echo WORD"}, {"flows.py": "def nightly(): return 'WORD'"}
YAML, SCHEDULED = {"nightly.yaml": JOBS}, {"nightly.yaml": f"schedule: '@yearly'\n{JOBS}"}
CRON = ("deploy", "--cron", "@yearly")
# Each command that saves the pipeline `nightly` without being told that name.
WAYS = {
    "script": (SCRIPT, (*CRON, "nightly.sh")),
    "command": (SCRIPT, (*CRON, "--", "sh", "nightly.sh")),
    "task": (TASK, ("deploy", "flows.py:nightly")),
    "scheduled task": (TASK, (*CRON, "flows.py:nightly")),
    "saved task": (TASK, ("pipelines", "save", "flows.py:nightly")),
    "scheduled file": (SCHEDULED, ("deploy", "nightly.yaml")),
    "saved file": (YAML, ("pipelines", "save", "nightly.yaml")),
}


@pytest.fixture(autouse=True)
def masters(shared, monkeypatch):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])


async def succeeds(folder, files, words, *, origin=""):
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text.replace("WORD", folder.parent.name))
    if origin:
        (folder / ".git").mkdir()
        for git in ("init", "-q"), ("remote", "add", "origin", origin):
            subprocess.run(["git", *git], cwd=folder, check=True)  # noqa: ASYNC221
    return (await titan(*words, cwd=folder))[0] == 0


@pytest.mark.parametrize("way", WAYS)
async def test_only_its_own_project_replaces_a_pipeline(tmp_path, way):
    own, other, clone = (tmp_path / name / "app" for name in ("own", "other", "clone"))
    assert await succeeds(own, *WAYS[way], origin="https://ann:pw@git.invalid/shop.git")
    assert not await succeeds(other, *WAYS[way])
    assert await succeeds(clone, *WAYS[way], origin="git@git.invalid:shop")


async def test_a_run_keeps_another_schedule_and_a_given_name_replaces_it(tmp_path):
    assert await succeeds(tmp_path / "own", *WAYS["scheduled file"])
    assert await succeeds(tmp_path / "other", YAML, ("deploy", "nightly.yaml"))
    assert (await titan("schedules", "get", "nightly"))[0] == 0
    assert await succeeds(tmp_path / "other", SCRIPT, (*CRON, "--name", "nightly", "nightly.sh"))
    assert await succeeds(tmp_path / "other", *WAYS["script"])


@pytest.mark.parametrize(
    "words", [("deploy",), ("pipelines", "save"), ("pipelines", "set", "nightly")], ids=" ".join
)
async def test_a_derived_name_replaces_no_given_one(tmp_path, words):
    named = {"nightly.yaml": f"name: nightly\n{SCHEDULED['nightly.yaml']}"}
    assert await succeeds(tmp_path / "own", named, (*words, "nightly.yaml"))
    assert not await succeeds(tmp_path / "other", *WAYS["scheduled file"])
    assert await succeeds(tmp_path / "own", *WAYS["scheduled file"])
