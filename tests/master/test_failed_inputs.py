"""The advice for a call whose input has failed works, wherever the runs are."""

from __future__ import annotations

import pytest

from tests.fsm.test_dependencies import call_jobs, finish, follow, repair
from tests.master.archives import Archive
from tests.master.test_history import archive
from titan import limits
from titan.api.runs import CancelRun
from titan.api.tasks import GetTask
from titan.fsm.activity.attention import attention
from titan.ids import RunId
from titan.master.history.input_advice import with_inputs_first
from titan.master.history.tasks import recent_failures

__all__ = ["archive"]


def call(archive: Archive, name: str, *inputs: str, exit_code: int | None = None) -> RunId:
    run = archive.submit(call_jobs(*inputs), name=name, is_detached=True)
    follow(archive)
    if exit_code is not None:
        finish(archive, run, exit_code)
    return run


async def advice(archive: Archive) -> dict[str, list[str]]:
    failed = await recent_failures(archive.store)
    found = attention(
        archive.state, namespaces=["default"], now_ms=archive.now_ms, failed_calls=failed
    )
    found = await with_inputs_first(archive.store, found)
    return {item.subject: item.command.split()[1:] for item in found.items}


@pytest.fixture(autouse=True)
def _no_hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "INPUT_ADVICE_S", 60)


@pytest.fixture
def chord(archive: Archive) -> list[RunId]:
    """Return a failed input, a cancelled one, their sum and its reader."""
    good, bad = (call(archive, "part", exit_code=code) for code in (0, 1))
    archive.do(CancelRun(run=(cancelled := call(archive, "part"))))
    total = call(archive, "total", good, bad, cancelled)
    return [bad, cancelled, total, call(archive, "notify", total, bad)]


@pytest.mark.parametrize("archived", [0, 2, 4])
async def test_inputs_come_first(archive: Archive, chord: list[RunId], archived: int) -> None:
    if archived:
        await archive.writer.archive(chord[:archived])
        await archive.store.catch_up(None)
    found = await advice(archive)
    assert next(iter(found)) == "part"
    assert (found["total"], found["notify"]) == (["repair", *chord[:3]], ["repair", *chord])
    (group,) = (await archive.ask(GetTask(name="notify"))).failures
    assert list(group.repair_runs) == chord


@pytest.mark.parametrize("most", [1, 3, 20])
async def test_following_the_advice_completes_every_call(
    archive: Archive, chord: list[RunId], most: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "INPUT_ADVICE_RUNS_MAX", most)
    while command := (await advice(archive)).get("notify"):
        assert len(command[1:]) <= most
        for action in (repair, finish):
            for run in command[1:]:
                action(archive, run)
    assert {archive.run(run).state for run in chord} == {"COMPLETED"}


async def test_an_input_under_repair_is_left_alone(archive: Archive, chord: list[RunId]) -> None:
    for run in chord[:2]:
        repair(archive, run)
    assert (await advice(archive))["total"] == ["rerun", chord[2]]


async def test_no_rerun_is_recommended_without_the_input(archive: Archive) -> None:
    call(archive, "total", "r-expired")
    assert await advice(archive) == {"total": ["tasks", "get", "total"]}
