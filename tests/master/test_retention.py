"""Retention by size and per pipeline."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from tests.cluster.cluster import wait_until
from tests.fsm.driver import MachineDriver, job
from tests.master.one_master import one_master
from titan.api.cluster import SetRetention
from titan.api.files import LinkBlobs, PublishBlob
from titan.api.retention import ExpireRuns, SetPipelineRetention
from titan.ids import Digest, RunId
from titan.limits import RETENTION_FRESH_MS
from titan.master.history.retention import RetentionEnforcer, expired_runs
from titan.sdk import AsyncClient, TitanJob
from titan.spec.blob_index import BlobIndex

DAY_MS = 86_400_000


@pytest.fixture
def machine() -> MachineDriver:
    made = MachineDriver()
    made.join()
    made.do(SetRetention(keep_ms=30 * DAY_MS))
    return made


def finished(machine: MachineDriver, name: str, *, content: str = "") -> RunId:
    """A run whose only file has 100 bytes."""
    digest = Digest(hashlib.sha256((content or str(machine.state.index)).encode()).hexdigest())
    machine.do(PublishBlob(digest=digest, size=100, holders=("m1",)))
    run = machine.submit([job("a")], name=name, bundle=digest)
    machine.run_job(run, "a")
    machine.wait(1)
    return run


def enforce(machine: MachineDriver) -> list[RunId]:
    found = filter(None, expired_runs(machine.state, now_ms=machine.now_ms))
    machine.do(ExpireRuns(runs=tuple((run.id, run.ended_ms) for run, _ in found)))
    return list(machine.state.runs)


def test_a_size_limit_counts_shared_files_once_and_spares_fresh_runs(
    machine: MachineDriver,
) -> None:
    machine.do(SetRetention(bytes_max=250))
    runs = [finished(machine, "a", content=one) for one in ("shared", "1", "2", "shared", "shared")]
    assert enforce(machine) == runs
    machine.wait(RETENTION_FRESH_MS)
    assert enforce(machine) == [runs[0], *runs[2:]]
    machine.do(SetRetention(bytes_max=1))
    assert enforce(machine) == [runs[0], *runs[3:]]


@pytest.mark.parametrize(
    "limit", [{"runs_max": 2}, {"bytes_max": 200}, {"keep_ms": 2 * DAY_MS + 999}]
)
def test_a_pipelines_limit_leaves_other_and_live_runs(machine: MachineDriver, limit: dict) -> None:
    machine.do(SetPipelineRetention(name="etl", **limit))
    kept = [finished(machine, "other"), machine.submit([job("a")], name="etl")]
    for _ in range(4):
        kept.append(finished(machine, "etl"))
        machine.wait(DAY_MS)
    assert enforce(machine) == [*kept[:2], *kept[4:]]


def test_a_size_limit_counts_the_parts_of_a_project(machine: MachineDriver) -> None:
    machine.do(SetRetention(bytes_max=1000))
    index = BlobIndex.of([Digest("a" * 64)])
    machine.do(PublishBlob(digest=index.parts[0], size=5000, holders=("m1",)))
    machine.do(PublishBlob(digest=index.digest, size=1, holders=("m1",)))
    assert machine.do(LinkBlobs(indexes=(index,))) == []
    machine.run_job(machine.submit([job("a")], bundle=index.digest), "a")
    newest = finished(machine, "other")
    machine.wait(RETENTION_FRESH_MS)
    assert enforce(machine) == [newest]


def test_a_pipeline_can_keep_its_runs_longer_than_the_cluster(machine: MachineDriver) -> None:
    machine.do(SetPipelineRetention(name="audit", keep_ms=90 * DAY_MS))
    audit = finished(machine, "audit")
    finished(machine, "other")
    machine.wait(31 * DAY_MS)
    assert enforce(machine) == [audit]
    assert machine.state.forget_due_ms > machine.now_ms + 1000, "the timer spins"
    machine.do(SetRetention(runs_max=4))
    others = [finished(machine, "other") for _ in range(6)]
    assert enforce(machine) == [audit, *others[-3:]]
    machine.wait(60 * DAY_MS)
    assert enforce(machine) == []


def test_long_kept_runs_cannot_crowd_out_all_others(machine: MachineDriver) -> None:
    machine.do(SetPipelineRetention(name="audit", keep_ms=90 * DAY_MS))
    machine.do(SetRetention(runs_max=4))
    runs = [finished(machine, name) for name in ["audit"] * 5 + ["other"] * 3]
    assert enforce(machine) == [*runs[3:5], *runs[6:]]


def test_removing_a_longer_limit_lets_its_runs_expire(machine: MachineDriver) -> None:
    machine.do(SetPipelineRetention(name="audit", keep_ms=90 * DAY_MS))
    finished(machine, "audit")
    machine.wait(31 * DAY_MS)
    machine.do(SetPipelineRetention(name="audit", keep_ms=0))
    machine.wait(1)
    assert (machine.state.runs, machine.state.pipeline_retention) == ({}, {})


def test_a_run_that_has_ended_again_since_the_decision_is_kept(machine: MachineDriver) -> None:
    run = finished(machine, "etl")
    machine.do(ExpireRuns(runs=((run, machine.run(run).ended_ms - 1),)))
    assert run in machine.state.runs


async def test_the_leader_enforces_a_limit_in_its_namespace_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RetentionEnforcer, "period_s", 0.02)
    async with (
        one_master(tmp_path) as master,
        AsyncClient(master.config.listen) as default,
        AsyncClient(master.config.listen, namespace="team") as team,
    ):
        await team.cluster.retention.set(pipeline="etl", runs=1)
        for client in (default, team) * 2:
            run = await client.runs.submit("etl", [TitanJob("a", command="true")])
            await run.cancel()
        assert [one.name for one in await team.cluster.retention._of_pipelines()] == ["etl"]
        assert await default.cluster.retention._of_pipelines() == []
        (left,) = await wait_until(team.runs.list, lambda runs: len(runs) == 1, timeout_s=20)
        assert left.id == run.id
        assert len(await default.runs.list()) == 2
