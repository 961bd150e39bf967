"""Exit codes and declarations decide a job's result, and never the text of its scripts."""

from __future__ import annotations

import pytest

from tests.cluster.cluster import titan
from tests.contract.programs import write_files
from titan.project.build_variables import read_by_build

PIPELINE = """
parameters: {named: a, hidden: b}
jobs:
  - id: git
    command: |
      test -z "${GIT_TRACE2_EVENT:-}"
      if git status; then exit 1; fi
  - {id: part, foreach: [1, 2], command: echo x >> same.txt, artifacts: {out: [same.txt]}}
  - id: take
    depends_on: part
    command: grep -c x same.txt | grep -x 1
    artifacts: {in: ["part:same.txt"]}
  - {id: prepared, setup: sh setup.sh $TITAN_PARAM_named, command: grep -x a-unset made}
"""
RANKS = """
jobs:
  - id: train
    nodes: 2
    retries: 1
    retry_backoff: 0
    command: |
      cd $TITAN_CHECKPOINT_DIR
      if [ $TITAN_ATTEMPT_NUMBER != 1 ]; then exec cat rank-0 rank-1; fi
      echo saved > rank-$NODE_RANK
      python -c 'from titan.sdk import current; current().checkpoint()'
      touch FOLDER/$NODE_RANK
      until [ -e FOLDER/0 ] && [ -e FOLDER/1 ]; do sleep 0.05; done
      exit 1
"""


async def run_file(cluster, folder, files):
    write_files(folder, files)
    return await titan("run", "p.yaml", cwd=folder, env={"TITAN_MASTERS": cluster.addresses[0]})


@pytest.mark.cluster
async def test_git_appends_and_setup_scripts_are_not_examined(shared, tmp_path):
    files = {"p.yaml": PIPELINE, "setup.sh": "echo $1-${TITAN_PARAM_hidden:-unset} > made"}
    code, out, err = await run_file(shared, tmp_path, files)
    assert code == 0, out + err


@pytest.mark.cluster
async def test_a_retry_gives_each_rank_the_files_of_all(two_workers, tmp_path):
    files = {"p.yaml": RANKS.replace("FOLDER", str(tmp_path))}
    code, out, err = await run_file(two_workers, tmp_path / "project", files)
    assert code == 0, out + err


def test_a_build_gets_the_variables_that_the_project_declares(tmp_path):
    files = {"pyproject.toml": 'tool.uv.cache-keys = [{env = "FAST"}]', "setup.py": "'MENTIONED'"}
    write_files(tmp_path, files)
    names = ["FAST", "MENTIONED", "CFLAGS"]
    assert read_by_build(names, folders=[tmp_path]) == {"FAST", "CFLAGS"}


OLD_REPORT = """
jobs:
  - {id: idle, command: touch other, artifacts: {out: [other, report]}}
  - {id: optional, command: "true", artifacts: {out: [report], optional: true}}
  - {id: rewrites, command: printf old > report/a, artifacts: {out: [report]}}
  - {id: removes, command: rm report/a, artifacts: {out: [report]}}
"""


@pytest.mark.cluster
async def test_old_project_files_do_not_satisfy_a_required_artifact(shared, tmp_path):
    write_files(tmp_path, {"p.yaml": OLD_REPORT, "report/a": "old", "report/b": "old"})
    run = await shared.client.runs.submit_yaml(tmp_path / "p.yaml")
    assert await shared.client.runs.wait(run, timeout=60) == "FAILED"
    jobs = await shared.client.jobs.list(run)
    assert [job.id for job in jobs if job.state != "COMPLETED"] == ["idle"]


@pytest.mark.cluster
async def test_a_command_does_not_excuse_a_missing_file_of_the_build(shared, tmp_path):
    pipeline = """
jobs:
  - id: build
    requirements: [six]
    env: {PIP_CONSTRAINT: pins.txt, PIP_NO_INDEX: "1"}
    command: echo pins.txt
"""
    code, out, err = await run_file(shared, tmp_path, {"p.yaml": pipeline})
    assert code == 1
    assert "PIP_CONSTRAINT" in out + err
