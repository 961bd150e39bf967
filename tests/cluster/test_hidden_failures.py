"""What a shell would pass over fails the job, and is reported for a script file."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, titan

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

JOBS = """
project: false
jobs:
  - {id: line, command: "false\\necho on"}
  - {id: stage, command: cat missing | gzip > out.gz}
"""
FAILED_ONCE = {"line": ("FAILED", 1), "stage": ("FAILED", 1)}
TRACKED = "import multiprocessing as m; lock = m.get_context('spawn').Lock()"


async def call(cluster: Cluster, *arguments: str, cwd: Path | None = None) -> tuple[str, str]:
    masters = {"TITAN_MASTERS": ",".join(cluster.addresses)}
    code, out, err = await titan(*arguments, env=masters, cwd=cwd)
    assert code == 0, err
    return out.strip(), err


async def ends(cluster: Cluster, run: str) -> dict[str, tuple[str, int]]:
    await cluster.wait_over(run, timeout_s=60)
    return {name: (job.state, job.attempts) for name, job in (await cluster.jobs(run)).items()}


async def test_a_command_is_strict_in_every_way_to_run_a_file(
    shared: Cluster, tmp_path: Path
) -> None:
    file = tmp_path / "strict.yaml"
    file.write_text(f"name: strict{JOBS}")
    run = str(await shared.client.runs.submit_yaml(file))
    assert await ends(shared, run) == FAILED_ONCE

    await shared.client.runs.rerun(run)
    assert await ends(shared, run) == {"line": ("FAILED", 2), "stage": ("FAILED", 2)}

    await shared.client.pipelines.set("strict", file)
    saved, _ = await call(shared, "pipelines", "run", "strict", "--detach")
    assert await ends(shared, saved) == FAILED_ONCE

    (tmp_path / "gate.yaml").write_text("project: false\njobs: [{id: gate, type: gate}]")
    waiting = str(await shared.client.runs.submit_yaml(tmp_path / "gate.yaml"))
    await call(shared, "jobs", "add", waiting, str(file))
    await shared.client.gates.approve((await shared.client.gates.list())[0])
    assert await ends(shared, waiting) == {**FAILED_ONCE, "gate": ("COMPLETED", 0)}


async def test_a_job_reports_what_it_passed_over_or_left_running(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "line.sh").write_text("false\necho on")
    (tmp_path / "stage.sh").write_text("cat missing | gzip > /dev/null")
    (tmp_path / "daemon.sh").write_text("setsid sleep 600 & false | true")
    file = tmp_path / "lenient.yaml"
    file.write_text(
        f"""jobs:
  - {{id: line, file: line.sh}}
  - {{id: stage, file: stage.sh}}
  - {{id: child, command: "sleep 600 &"}}
  - {{id: daemon, file: daemon.sh}}
  - {{id: failed, command: "sleep 600 & exit 3"}}
  - {{id: stopped, command: "sleep 600 & kill -9 $!"}}
  - {{id: tracker, command: ["{sys.executable}", -c, "{TRACKED}"]}}
"""
    )
    run = str(await shared.client.runs.submit_yaml(file))
    await shared.wait_over(run, timeout_s=60)
    killed = "its background processes were killed (sleep)"
    stage = "stage 1 of the pipe in line 1 of {}.sh exited with 1 and the script continued"
    assert {name: job.reason for name, job in (await shared.jobs(run)).items()} == {
        "line": "line 1 of line.sh exited with 1 and the script continued",
        "stage": stage.format("stage"),
        "child": killed,
        "daemon": f"{killed}; {stage.format('daemon')}",
        "failed": f"exit code 3: {killed}",
        "stopped": "",
        "tracker": "",
    }
    assert killed in await shared.client.jobs.logs(run, "child")

    (tmp_path / "project").mkdir()
    out, err = await call(shared, "run", "--", "sleep 600 & echo a >b", cwd=tmp_path / "project")
    assert not out
    assert killed in err
    assert "it left behind: b" in err


async def test_a_rerun_with_new_code_names_a_default_that_it_does_not_use(
    shared: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "p.yaml"
    text = "parameters: {rate: %d, same: 1}\njobs: [{id: a, command: 'false'}]"
    file.write_text(text % 1)
    run = str(await shared.client.runs.submit_yaml(file))
    await shared.wait_over(run, timeout_s=60)
    file.write_text(text % 2)
    await shared.client.runs.rerun(run, code=file)
    warnings = [text for text in caplog.messages if text.endswith("[old_code]")]
    assert [re.findall(r"'\w+'|\d+", text) for text in warnings] == [["'rate'", "1", "2"]]


async def test_a_setup_whose_process_is_killed_fails_its_job(
    shared: Cluster, tmp_path: Path
) -> None:
    jobs = "jobs: [{id: a, command: 'true', cache: 1h, setup: 'sleep 600 &'}]"
    (tmp_path / "p.yaml").write_text(f"name: killed-setup\n{jobs}")
    run = str(await shared.client.runs.submit_yaml(tmp_path / "p.yaml"))
    await shared.wait_over(run, timeout_s=60)
    job = (await shared.jobs(run))["a"]
    assert (job.state, job.attempts, "killed (sleep)" in job.reason) == ("FAILED", 1, True)
