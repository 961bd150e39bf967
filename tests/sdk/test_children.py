"""Calls of a task are known again by its later attempts."""

from __future__ import annotations

from unittest import mock

import pytest

from tests.sdk.test_task import Make, begin, lose
from titan.ids import RunId
from titan.sdk import AsyncClient, AsyncTaskContext, pipeline, sending, task
from titan.sdk.task.call_order import CallOrder


@task
def add(x: int, y: int) -> int:
    return x + y


@task(id="a-very-long-name-" + "x" * 60)
def deep(x: int) -> int:
    return x


def act_as(me: AsyncTaskContext, patch: pytest.MonkeyPatch) -> None:
    """This process is the attempt from now on."""
    for name, value in {
        "TITAN_RUN_ID": me.run,
        "TITAN_JOB_ID": me.job,
        "TITAN_ATTEMPT": me.attempt,
        "TITAN_ATTEMPT_NUMBER": me.number,
    }.items():
        patch.setenv(name, str(value))


async def calls(client: AsyncClient, *values: int) -> list[str]:
    """One call for each, and a graph; the names of their jobs."""
    made = [(await client.submit(add, value, 1)).node.id for value in values]
    with pipeline("sums") as p:
        add(add(1, 2), add(1, 2))
    await client.submit_pipeline(p)
    return [*made, *p.nodes]


async def test_a_later_attempt_names_equal_calls_alike_whichever_way_it_takes(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = await make_cluster()
    async with AsyncClient(cluster.addresses) as client:
        run, first = await begin(cluster, client)
        act_as(first, monkeypatch)
        before = await calls(client, 7, 7, 8)
        assert len(set(before)) == 6
        assert before[1] == f"{before[0]}-2"
        assert before[0].startswith("a.add.")
        second = lose(cluster, first)
        act_as(second, monkeypatch)
        again = await calls(client, 8, 9, 7, 7)
        assert [again[0], *again[2:]] == [before[2], *before[:2], *before[3:]]
        known = cluster.machine.state.runs[RunId(run.id)].jobs
        assert list(known) == ["a", "b", *before, again[1]]


async def test_names_stay_short_however_deep_calls_are(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TITAN_ATTEMPT", "991")
    names = ["a"]
    for _ in range(20):
        monkeypatch.setenv("TITAN_JOB_ID", names[-1])
        with pipeline("deep") as p:
            deep(1)
        names += p.nodes
    assert len(set(names)) == 21
    assert max(map(len, names)) <= 120


async def test_a_pickled_call_is_known_again_though_its_bytes_differ(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def made(factor: int, words: list[str]) -> str:
        repeat = task(serializer="cloudpickle")(lambda items: items * factor)
        return (await client.submit(repeat, words)).node.id

    cluster = await make_cluster()
    async with AsyncClient(cluster.addresses) as client:
        _, first = await begin(cluster, client)
        act_as(first, monkeypatch)
        before = await made(2, ["word"] * 2)  # one object twice, which pickle writes once
        act_as(lose(cluster, first), monkeypatch)
        assert await made(3, ["word"] * 2) != before
        assert await made(2, ["word", "other"]) != before
        assert await made(2, ["word", "WORD".lower()]) == before


async def test_the_order_inside_of_a_set_makes_no_other_call(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TITAN_ATTEMPT", "992")
    one, other = set(range(0, 9, 8)), set(range(8, -1, -8))
    assert list(one) != list(other)
    with pipeline("sets") as p:
        task(len)(one), task(len)(other)
    first, second = p.nodes
    assert second == f"{first}-2"


def test_a_task_finds_the_calls_that_release_0_6_has_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """That release has printed these names for the same calls."""
    names = ["a.add.a69073e510eb", "a.add.0f1297bc8f57", "a.add.93806724034b", "a.add.16d0b24e5314"]
    variables = {"RUN_ID": "r", "JOB_ID": "a", "ATTEMPT": "9060", "ATTEMPT_NUMBER": "2"}
    for name, value in variables.items():
        monkeypatch.setenv(f"TITAN_{name}", value)
    monkeypatch.setattr(CallOrder, "loaded_history", lambda _: None)
    monkeypatch.setattr(CallOrder, "is_earlier", lambda _, job: job in names)
    with pipeline("sums") as p:
        first = add(1, y=2)
        add(first, 3)
        add.options(serializer="pickle")(1, 2)
        add.options(cache="1h", retries=1)(4, 5)
        add(6, 7)
    assert list(p.nodes)[:-1] == names
    assert [(job.call.serializer, job.retries) for job in p.specs()] == [
        ("", 3),
        ("", 3),
        ("pickle", 3),
        ("", 1),
        ("pickle", 0),
    ]


async def test_a_graph_s_call_never_looks_like_one_from_submit() -> None:
    """The retry of a call from `submit` would repeat its completed calls."""
    cluster = mock.AsyncMock()
    with pipeline("sums") as p:
        add(1, 2)
    (job,) = await sending.prepare(cluster, [p], p.specs(), program="")
    assert (job.call.returns_plain, job.call.keeps_calls) == (True, True)
