"""The `titan_cluster` fixture, and cron commands on it."""

import importlib.metadata
import json
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from titan import pytest_plugin
from titan.sdk import TitanClient, pipeline, task

pytestmark = pytest.mark.cluster

ETL = """
parameters: {day: sunday}
jobs:
  - id: extract
    command: exit 9
    requirement: GPU
    secrets: [PASSWORD]
    artifacts: {out: [rows.csv]}
  - id: review
    type: gate
    depends_on: extract
    approvers: {users: [boss], count: 1}
    form: {target: {choices: [staging, prod]}}
  - id: each
    depends_on: extract
    foreach: ${{ outputs.extract.parts }}
    command: exit 9
  - id: load
    depends_on: [review, each]
    artifacts: {in: ["extract:rows.csv"]}
    command: echo $(cat rows.csv) ${{ outputs.review.target }} ${{ params.day }} > $TITAN_OUTPUT
"""


def titan(*words, cwd, stdin=""):
    command = [sys.executable, "-m", "titan", *words]
    return subprocess.run(
        command, cwd=cwd, input=stdin, capture_output=True, text=True, check=False
    )


@pytest.fixture
def etl(tmp_path):
    (tmp_path / "etl.yaml").write_text(ETL)
    return tmp_path / "etl.yaml"


def test_stubs_replace_jobs_and_gates_also_for_the_command_line(titan_cluster, etl):
    titan_cluster.stub("extract", output={"parts": [1, 2]}, files={"rows.csv": "a\nb\n"})
    titan_cluster.stub("ea*")
    titan_cluster.stub_gate("review", answers={"target": "staging"})
    run = titan_cluster.run(etl, parameters={"day": "monday"}, date="2026-12-01")
    assert (run.wait(), run.get_output("load").strip()) == ("COMPLETED", "a b staging monday")
    assert titan_cluster.client.runs.get(run).date == "2026-12-01"
    assert titan("run", "etl.yaml", cwd=etl.parent).returncode == 0


@task
def price() -> int:
    raise RuntimeError("the real service")


@task
def double(value: int) -> int:
    return 2 * value


def test_a_stubbed_function_feeds_a_real_one_in_a_fresh_namespace(titan_cluster):
    with TitanClient() as client:
        assert client.runs.list() == []
    titan_cluster.stub("price*", output=21)
    with pipeline("prices") as graph:
        result = double(price())
    assert graph.submit().result(result) == 42


def test_a_wrong_stub_fails_the_test(_titan_processes, etl):  # noqa: PT019
    def use():
        with _titan_processes.isolated() as cluster:
            cluster.stub("e*", output={"parts": []}, files={"rows.csv": ""})
            cluster.stub("typo")
            cluster.stub_gate("review", answers={"target": "moon"})
            assert cluster.run(etl).wait() == "FAILED"

    with pytest.raises(AssertionError, match=r"(?s)gate review is invalid.*'typo' matched nothing"):
        use()


def test_a_command_is_scheduled_with_its_folder(titan_cluster, tmp_path):
    client = titan_cluster.client
    (tmp_path / "data.txt").write_text("from the project")
    line = ("deploy", "--cron", "17 3 1 1 *", "--timezone", "Asia/Tokyo", "--", "cat")
    assert "is scheduled" in titan(*line, "data.txt", cwd=tmp_path).stdout
    assert client.schedules.get("cat").spec.timezone == "Asia/Tokyo"
    run = client.schedules.run("cat")
    assert (run.wait(), client.jobs.logs(run, "cat").strip()) == ("COMPLETED", "from the project")
    assert "--name cat" in titan(*line, "other.txt", cwd=tmp_path).stderr
    once = titan("deploy", "--", "cat", "data.txt", cwd=tmp_path)
    assert "--cron '17 3 1 1 *' --timezone Asia/Tokyo" in once.stderr
    assert "--timezone Asia/Tokyo" in titan(*line[:3], "--", "cat", "data.txt", cwd=tmp_path).stderr


def test_an_imported_crontab_runs_as_under_cron(titan_cluster, tmp_path):
    client = titan_cluster.client
    table = f'HOME={tmp_path}\nWHO = "a b"\n@yearly echo "$WHO" 5\\% ${{{{ $(cat) > seen%x%y\n'
    table = table.replace("${{ ", "'${{' ")
    done = titan("schedules", "import", "-", "--json", cwd=tmp_path, stdin=f"{table}@reboot x\n")
    report = json.loads(done.stdout)
    assert (done.returncode, [one["line"] for one in report["skipped"]]) == (2, [4])
    assert client.schedules.run(report["schedules"][0]["name"]).wait() == "COMPLETED"
    assert Path(tmp_path, "seen").read_text() == "a b 5% ${{ x y\n"

    titan("schedules", "import", "-", "--prune", cwd=tmp_path, stdin="@yearly true\n")
    assert [one.name.rpartition("-")[0] for one in client.schedules.list()] == ["crontab-true"]


def test_the_report_of_a_failed_test_shows_the_failed_jobs(titan_cluster, tmp_path, request):
    (tmp_path / "p.yaml").write_text("jobs: [{id: load, command: echo oops; exit 7}]")
    run = titan_cluster.run(tmp_path / "p.yaml")
    call = pytest.CallInfo.from_call(lambda: pytest.fail("the run failed"), "call")
    hook = pytest_plugin.pytest_runtest_makereport(request.node)
    next(hook)
    report = pytest.TestReport.from_item_and_call(request.node, call)
    with pytest.raises(StopIteration):
        hook.send(SimpleNamespace(get_result=lambda: report))
    assert dict(report.sections)["Titan jobs"] == f"run {run}: load FAILED: exit code 7\n  oops"


def test_pytest_finds_the_plugin_by_itself():
    (entry,) = importlib.metadata.entry_points(group="pytest11", name="titan")
    assert entry.load() is pytest_plugin


def test_pytest_rewrites_the_asserts_of_a_project_but_not_titan(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import titan.sdk.runs\n"
        "def test_it():\n"
        "    assert '@pytest_ar' in globals().keys() - vars(titan.sdk.runs).keys()\n"
    )
    # pytest marks the whole package of an installed plug-in.
    (tmp_path / "conftest.py").write_text("import pytest\npytest.register_assert_rewrite('titan')")
    options = "--disable-plugin-autoload", "-p", "titan.pytest_plugin"
    subprocess.run([sys.executable, "-m", "pytest", *options], cwd=tmp_path, check=True)
