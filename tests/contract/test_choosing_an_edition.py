"""A project, a pipeline file or one line chooses the edition, and jobs inherit it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, titan
from tests.contract.programs import PYPROJECT, run_main, write_files
from titan.errors import InvalidSpec, UserError
from titan.pipeline_file.loader import load_pipeline
from titan.project.edition import edition_for
from titan.sdk import TitanJob, use_edition

JOBS = "jobs: [{id: a, command: 'true'}]\n"
MAIN = """
import json, os, sys
from titan.sdk import TitanClient, TitanJob, task, use_edition
from titan.sdk.edition import current_edition
if sys.argv[1:] == ["line"]:
    use_edition(3)

@task
def inner():
    return current_edition()

@task
def outer():
    return [current_edition(), inner.submit().result()]

if __name__ == "__main__":
    client = TitanClient()
    job = TitanJob("a", command="test $TITAN_EDITION = 3", retries=0)
    gate = TitanJob("b", type="gate", depends_on=["a"], trigger_rule="any_failed")
    state = client.runs.submit("jobs", [job, gate]).wait()
    finders = [repr(finder) for finder in sys.meta_path if "titan." in repr(finder)]
    print(json.dumps([outer.submit().result(), client.submit(inner).result(), state, finders]))
"""


@pytest.mark.cluster
@pytest.mark.parametrize("way", ["project", "line"])
async def test_jobs_and_nested_calls_inherit_the_edition(
    shared: Cluster, tmp_path: Path, way: str
) -> None:
    files = {"main.py": MAIN} | (PYPROJECT if way == "project" else {})
    outcome = await run_main(shared, tmp_path / "project", files, way)
    assert outcome.value == [[3, 3], 3, "COMPLETED", []]


@pytest.mark.cluster
async def test_titan_run_takes_the_edition_of_what_it_runs(shared: Cluster, tmp_path: Path) -> None:
    line = "echo edition=$TITAN_EDITION."
    new, old = tmp_path / "new", tmp_path / "old"
    write_files(new, PYPROJECT | {"show.sh": line})
    write_files(old, {"show.sh": line})
    for cwd, words, shown in (
        (new, ("--", line), "edition=3."),
        (old, ("../new/show.sh",), "edition=3."),
    ):
        env = {"TITAN_MASTERS": ",".join(shared.addresses)}
        code, out, err = await titan("run", *words, cwd=cwd, env=env)
        assert (code, out.strip()) == (0, shown), err


def test_a_pipeline_file_overrides_its_project(tmp_path: Path) -> None:
    files = {"a.yaml": JOBS, "b.yaml": f"edition: 1\n{JOBS}", "flows.py": "def nightly(): pass"}
    write_files(tmp_path, PYPROJECT | files)
    loaded = [load_pipeline(tmp_path / name) for name in ("a.yaml", "b.yaml", "flows.py:nightly")]
    assert [pipeline.spec.jobs[0].edition for pipeline in loaded] == [3, 1, 3]


def test_the_nearest_project_or_its_workspace_decides(tmp_path: Path) -> None:
    write_files(tmp_path, PYPROJECT | {"member/pyproject.toml": "[project]"})
    assert (edition_for(tmp_path / "scripts"), edition_for(tmp_path / "member")) == (3, 1)
    write_files(tmp_path, {"pyproject.toml": PYPROJECT["pyproject.toml"] + "[tool.uv.workspace]"})
    assert edition_for(tmp_path / "member") == 3


def test_an_older_job_ignores_the_project_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_files(tmp_path, PYPROJECT)
    monkeypatch.setenv("TITAN_ATTEMPT", "7")
    spec = TitanJob("a", command="false | true").to_spec()
    assert (edition_for(tmp_path), spec.edition, spec.strict) == (1, 1, False)


def test_an_unknown_edition_is_refused(tmp_path: Path) -> None:
    write_files(tmp_path, {"pyproject.toml": "[tool.titan]\nedition = 9"})
    with pytest.raises(InvalidSpec, match=r"tool\.titan\.edition"):
        edition_for(tmp_path)
    with pytest.raises(UserError):
        use_edition(9)
