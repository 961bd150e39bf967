"""Changing runs and replaying dead letters by the client, through cuts and elections."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest

from tests.sdk.fake_cluster import FakeCluster
from tests.sdk.test_runs import chain
from titan.errors import Conflict, InvalidSpec, NotFound
from titan.ids import AttemptId, RunId
from titan.sdk import AsyncClient, AsyncRunHandle, RunEdits, TitanClient, TitanJob

Make = Callable[..., Awaitable[FakeCluster]]


def mortal(name: str) -> TitanJob:
    return TitanJob(name, command="true", retries=1, retry_backoff=0)


def die(cluster: FakeCluster, run: str, name: str) -> None:
    for _ in range(2):
        cluster.finish(run, name, exit_code=3)


async def think_again(run: AsyncRunHandle) -> None:
    async with run.mutate() as edits:
        edits.skip("c")
        raise RuntimeError("never mind")


async def test_edits_collected_in_a_block_are_committed_together(make_cluster: Make) -> None:
    cluster = await make_cluster()
    async with AsyncClient(cluster.addresses) as client:
        run = await client.runs.submit("demo", chain("a", "b", "c"))
        before = await client.runs.graph(run)
        async with run.mutate(if_revision=before.revision, reason="why") as edits:
            edits.add(TitanJob("n", script_content="print(1)", depends_on=["a"]))
            edits.set("b", depends_on=["n"], priority=3, timeout=2.5, resources={"cpus": 0.5})
            edits.set("c", worker_tags="GPU", args="--x 'y z'", env={"K": 1})
        after = {job.id: job.fields for job in (await client.runs.graph(run)).jobs}
        assert after["b"].depends_on == ("n",)
        assert (after["b"].priority, after["b"].timeout_ms) == (3, 2500)
        assert after["b"].resources == {"cpu_milli": 500}
        assert after["c"].requirement == ("GPU",)
        assert (after["c"].args, after["c"].env) == ((b"--x", b"y z"), {"K": "1"})
        [change] = await client.runs.revisions(run)
        assert (change.revision, change.note) == (edits.revision, "why")
        assert {job.id for job in (await client.runs.graph(run, before.revision)).jobs} == {
            "a",
            "b",
            "c",
        }
        assert cluster.blobs, "the script of the new job travelled"
        with pytest.raises(Conflict) as refused:
            await client.runs.mutate(run, RunEdits().skip("c"), if_revision=before.revision)
        assert refused.value.reason == "revision_changed"
        with pytest.raises(RuntimeError, match="never mind"):
            await think_again(run)
        assert len(await client.runs.revisions(run)) == 1


async def test_wrong_edits_are_told_before_anything_is_sent(make_cluster: Make) -> None:
    cluster = await make_cluster()
    async with AsyncClient(cluster.addresses) as client:
        run = await client.runs.submit("demo", chain("a", "b"))
        with pytest.raises(InvalidSpec) as wrong:
            await client.jobs.set(run, "b", prioritty=3, retries=-1)
        assert len(wrong.value.problems) == 2
        assert "priority" in str(wrong.value)
        with pytest.raises(InvalidSpec, match="no changes specified"):
            await client.jobs.set(run, "b")
        with pytest.raises(InvalidSpec, match="a → b → a"):
            await client.jobs.set(run, "a", depends_on=["b"])
        with pytest.raises(NotFound):
            await client.jobs.skip(run, "nowhere")
        with pytest.raises(NotFound):
            await client.runs.undo(run)


@pytest.mark.parametrize("seed", range(4))
async def test_every_change_happens_once_through_cuts(make_cluster: Make, seed: int) -> None:
    cluster = await make_cluster(masters=2, fault_rate=0.3, seed=seed)
    async with AsyncClient(cluster.addresses) as client:
        run = await client.runs.submit("demo", chain("a", "b"))
        for number in range(10):
            async with run.mutate() as edits:
                edits.add(TitanJob(f"n{number}", command="true", depends_on=["b"]))
                edits.set("b", priority=10 + number)
        await client.runs.undo(run)
        history = await client.runs.revisions(run)
        assert len(history) == 11
        assert sorted({one.revision for one in history}, reverse=True) == [
            one.revision for one in history
        ]
        [b] = [job for job in (await client.runs.graph(run)).jobs if job.id == "b"]
        assert b.fields.priority == 18
    assert sum(cluster.faults.values()) > 0


async def test_a_task_changes_its_run_until_its_attempt_has_ended(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = await make_cluster()
    async with AsyncClient(cluster.addresses) as outside:
        run = await outside.runs.submit("demo", chain("a", "b"))
    me = cluster.start_job(run.id, "a")
    monkeypatch.setenv("TITAN_ATTEMPT", str(me.attempt))
    async with AsyncClient(cluster.addresses) as inside:
        await inside.jobs.set(run.id, "b", priority=7)
        assert (await inside.runs.revisions(run.id))[0].by == "job 'a', attempt 1"
        cluster.finish_attempt(AttemptId(me.attempt))
        with pytest.raises(Conflict) as refused:
            await inside.jobs.set(run.id, "b", priority=8)
        assert refused.value.reason == "attempt_not_live"


async def test_dead_letters_are_replayed_one_by_one_and_by_filter(make_cluster: Make) -> None:
    cluster = await make_cluster(masters=2, fault_rate=0.2, seed=2)
    async with AsyncClient(cluster.addresses) as client:
        runs = [await client.runs.submit(name, [mortal("a"), mortal("b")]) for name in "xy"]
        for run in runs:
            for name in "ab":
                die(cluster, run.id, name)
        letters = await client.dlq.list()
        assert [letter.job for letter in letters] == ["b", "a", "b", "a"]
        assert len(await client.dlq.list(3)) == 3
        await client.dlq.replay(runs[0], "a")
        with pytest.raises(Conflict) as refused:
            await client.dlq.replay(runs[0], "a")
        assert refused.value.reason == "not_dead"
        assert await client.dlq.replay_all(pipeline="x", error="exit code 3") == 1
        assert await client.dlq.replay_all() == 2
        assert await client.dlq.replay_all() == 0
        assert not cluster.machine.state.dead
        die(cluster, runs[1].id, "a")
        await client.runs.rerun(runs[1])
        job = cluster.machine.state.runs[RunId(runs[1].id)].jobs["a"]  # type: ignore[index]
        assert (job.state, len(job.history)) == ("PENDING", 4)


def test_the_client_without_asyncio_does_the_same(addresses: tuple[str, FakeCluster]) -> None:
    with TitanClient(addresses[0]) as client:
        run = client.runs.submit("demo", chain("a", "b", "c"))
        with run.mutate(reason="both") as edits:
            edits.skip("c").set("b", priority=4)
        assert client.runs.undo(run) > edits.revision
        assert [len(one.edits) for one in client.runs.revisions(run)] == [3, 2]
        client.jobs.reroute(run, "b", "GPU", affinity=True)
        client.jobs.set(run, "b", resources={"gpus": 1})
        client.jobs.set(run, "b", worker_tags=["GPU", "BIG"])
        fields = client.runs.graph(run).jobs[1].fields
        assert (fields.requirement, fields.affinity) == (("BIG", "GPU"), True)
        client.jobs.cancel("a", run=run)
        client.jobs.rerun(run, "a")
        client.runs.cancel(run)
        client.runs.rerun(run)
        assert {job.state for job in client.jobs.list(run)} == {"PENDING"}
