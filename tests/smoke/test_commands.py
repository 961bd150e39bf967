"""The commands against a real cluster: what they print for programs, and how they exit."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, titan
from tests.cluster.pipelines import deploy, write_pipeline
from titan.api.cluster import Retention

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]


async def as_json(cluster: Cluster, *arguments: str) -> Any:
    code, out, err = await titan(*arguments, "--json", "--masters", ",".join(cluster.addresses))
    assert code == 0, err
    return json.loads(out)


async def call(cluster: Cluster, *arguments: str, code: int = 0) -> str:
    got, out, err = await titan(*arguments, env={"TITAN_MASTERS": ",".join(cluster.addresses)})
    assert got == code, (got, out, err)
    assert "Traceback" not in err
    return out if code == 0 else err


async def finished_run(cluster: Cluster, folder: Path, jobs: list[dict[str, Any]]) -> str:
    run = await deploy(cluster, write_pipeline(folder / "pipe.yaml", jobs))
    await cluster.wait_over(run, timeout_s=30)
    return run


async def test_what_is_kept_is_shown_and_changed_for_the_whole_cluster(single: Cluster) -> None:
    before = await as_json(single, "cluster", "retention")
    assert before["runs_max"] == 10_000
    changed = await as_json(single, "cluster", "retention", "set", "--runs", "500", "--for", "3600")
    deleting = {"history_ms": 0, "archives_runs": False}
    assert changed == before | {"runs_max": 500, "keep_ms": 3_600_000} | deleting
    assert changed.pop("pipelines") == changed.pop("namespaces") == []
    assert changed.pop("archived_runs") == 0
    assert await single.client.cluster.retention.get() == Retention(**changed)
    refused = await call(single, "cluster", "retention", "set", "--files-for", "1", code=2)
    assert "--files-for" in refused
    assert await as_json(single, "cluster", "retention", "set", "--reset") == before


async def test_runs_and_jobs_have_the_published_shapes(shared: Cluster, tmp_path: Path) -> None:
    jobs = [
        {"id": "good", "command": "true"},
        {"id": "bad", "command": "exit 3", "retries": 0, "depends_on": ["good"]},
    ]
    run = await finished_run(shared, tmp_path, jobs)
    (listed,) = await as_json(shared, "runs")
    assert set(listed) >= {"id", "name", "state", "created_ms", "jobs"}
    assert (listed["id"], listed["name"], listed["state"]) == (run, "pipe", "FAILED")
    good, bad = await as_json(shared, "jobs", run)
    assert set(good) >= {"id", "state", "reason", "worker", "attempts", "exit_code"}
    assert (good["id"], good["state"], good["exit_code"]) == ("good", "COMPLETED", 0)
    assert (bad["id"], bad["exit_code"], bad["attempts"]) == ("bad", 3, 1)
    assert (await as_json(shared, "status", run))["over"] is True
    assert (await as_json(shared, "status", "bad"))["history"][0]["exit_code"] == 3
    for text in (await call(shared, "runs"), await call(shared, "status", run)):
        assert run in text


async def test_run_prints_progress_and_exits_as_the_run_ends(
    shared: Cluster, tmp_path: Path
) -> None:
    good = write_pipeline(tmp_path / "good.yaml", [{"id": "a", "command": "true"}])
    bad = write_pipeline(tmp_path / "bad.yaml", [{"id": "a", "command": "exit 7", "retries": 0}])
    assert "COMPLETED" in await call(shared, "run", str(good))
    code, out, _ = await titan("run", str(bad), "--masters", shared.addresses[0])
    assert code == 1
    assert "exit code 7" in out or "7" in out


async def test_parameters_reach_the_jobs(shared: Cluster, tmp_path: Path) -> None:
    jobs = [{"id": "a", "command": "echo got=$TITAN_PARAM_color"}]
    path = write_pipeline(tmp_path / "p.yaml", jobs, parameters={"color": "red"})
    await call(shared, "run", str(path), "--param", "color=blue")
    assert "got=blue" in await call(shared, "logs", "a")
    assert "colour" in await call(shared, "run", str(path), "--param", "colour=x", code=2)


async def test_what_jobs_have_put_out_is_printed(shared: Cluster, tmp_path: Path) -> None:
    jobs = [
        {"id": "count", "command": "echo '{\"rows\": 3}' > $TITAN_OUTPUT"},
        {"id": "plot", "command": "touch a.png", "artifacts": {"out": ["a.png"]}},
    ]
    run = await finished_run(shared, tmp_path, jobs)
    assert json.loads(await call(shared, "output", "count")) == {"rows": 3}
    assert (await as_json(shared, "output", "count"))["output"] == {"rows": 3}
    count, plot = await as_json(shared, "output", run)
    assert (count["job"], plot["output"], plot["files"][0]["path"]) == ("count", None, "a.png")


async def test_logs_are_complete_in_order_and_can_be_followed(
    shared: Cluster, tmp_path: Path
) -> None:
    jobs = [{"id": "count", "command": "for i in $(seq 1 3000); do echo line $i; done"}]
    run = await finished_run(shared, tmp_path, jobs)
    expected = "".join(f"line {number}\n" for number in range(1, 3001))
    assert await call(shared, "logs", "count") == expected
    assert await call(shared, "logs", "-f", "count", "--run", run) == expected
    assert "no" in await call(shared, "logs", "absent", code=4)


async def test_cancel_kills_what_runs_and_what_waits(shared: Cluster, tmp_path: Path) -> None:
    jobs = [
        {"id": "long", "command": "sleep 600"},
        {"id": "after", "command": "true", "depends_on": ["long"]},
    ]
    run = await deploy(shared, write_pipeline(tmp_path / "long.yaml", jobs))

    async def state() -> object:
        return (await shared.jobs(run))["long"].state

    await shared.wait_until(state, lambda seen: seen == "RUNNING", timeout_s=15)
    await call(shared, "cancel", run)
    view = await shared.wait_over(run, timeout_s=20)
    assert (view.state, view.jobs) == ("CANCELLED", {"CANCELLED": 2})


async def test_a_failed_job_can_be_tried_again(shared: Cluster, tmp_path: Path) -> None:
    flag = tmp_path / "flag"
    jobs = [
        {"id": "needs", "command": f"test -e {flag}", "retries": 0},
        {"id": "after", "command": "true", "depends_on": ["needs"]},
    ]
    run = await finished_run(shared, tmp_path, jobs)
    assert (await shared.run_view(run)).state == "FAILED"
    flag.touch()
    await call(shared, "retry", run, "needs")
    view = await shared.wait_over(run, timeout_s=30)
    assert (view.state, view.jobs) == ("COMPLETED", {"COMPLETED": 2})


async def test_the_store_keeps_what_it_is_given(shared: Cluster, tmp_path: Path) -> None:
    await call(shared, "store", "set", "color", "red, green\nblue")
    assert await call(shared, "store", "get", "color") == "red, green\nblue\n"
    (tmp_path / "blob").write_bytes(b"\xff\x00")
    await call(shared, "store", "set", "raw", "--from-file", str(tmp_path / "blob"))
    listed = await as_json(shared, "store", "list")
    assert [item["key"] for item in listed] == ["color", "raw"]
    assert (listed[1]["value"], listed[1]["encoding"]) == ("/wA=", "base64")
    await call(shared, "store", "delete", "color")
    assert "no key color" in await call(shared, "store", "get", "color", code=4)
    assert "no key color" in await call(shared, "store", "delete", "color", code=4)


async def test_a_cordoned_worker_takes_nothing_until_it_is_opened(
    single: Cluster, tmp_path: Path
) -> None:
    (worker,) = await as_json(single, "workers", "list")
    await call(single, "workers", "cordon", worker["name"])
    run = await deploy(
        single, write_pipeline(tmp_path / "a.yaml", [{"id": "a", "command": "true"}])
    )
    (seen,) = await as_json(single, "workers")
    assert seen["state"] == "cordoned"
    (job,) = await as_json(single, "jobs", run)
    assert job["state"] == "PENDING"
    assert job["reason"]
    await call(single, "workers", "uncordon", worker["id"])
    assert (await single.wait_over(run, timeout_s=20)).state == "COMPLETED"


async def test_what_is_not_there_exits_with_4(shared: Cluster) -> None:
    await call(shared, "jobs", "r-00000000000000000000", code=4)
    await call(shared, "status", "absent", code=4)
    await call(shared, "cancel", "absent", code=4)
    await call(shared, "workers", "drain", "absent", code=4)
