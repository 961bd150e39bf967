"""The checks of `python -m chaos stateful` accept a sound history and name each broken promise."""

from __future__ import annotations

import pytest

from chaos.stateful.checks import check
from chaos.stateful.evidence import Deploy, Evidence, Folder, Reply, Waiver

OLD, NEW = Folder("worker-1", "f1"), Folder("worker-2", "f2")


def reply(
    at_s: int, *, pid: int = 1, target: str = "db", service: str = "", version: int = 0
) -> Reply:
    return Reply(
        client="worker-3", target=target, value=f"w{at_s}", begin_s=at_s, end_s=at_s + 0.5,
        service=service or target, version=version, machine=f"worker-{pid}", pid=pid,
        directory=f"/data/volumes/f{pid}/data",
    )  # fmt: skip


def restored() -> Evidence:
    return Evidence(
        replies=[reply(1), reply(2), reply(3, pid=2), reply(5, pid=2)],
        restored={OLD},
        current={"db": NEW},
        kept={OLD: {"w1", "w2", "w4"}, NEW: {"w1", "w3", "w5"}},
    )


def failed(evidence: Evidence) -> list[str]:
    return [one.check for one in check(evidence)]


def test_a_write_may_be_missing_only_from_a_restored_volume_whose_old_folder_is_named() -> None:
    sound, deleted, unasked, lossy = (restored() for _ in range(4))
    del deleted.kept[OLD]
    unasked.restored.clear()
    lossy.kept[NEW].remove("w5")
    assert failed(sound) == []
    assert failed(deleted) == failed(unasked) == failed(lossy) == ["durability"]


@pytest.mark.parametrize(
    ("waivers", "checks"),
    [([], ["one writer"]), ([Waiver(1, 9)], []), ([Waiver(1, 3)], ["one writer"])],
)
def test_a_replaced_server_writes_only_while_the_operator_allows_it(
    waivers: list[Waiver], checks: list[str]
) -> None:
    evidence = restored()
    evidence.replies.append(reply(4))
    evidence.waivers = waivers
    assert failed(evidence) == checks


def test_a_reply_of_another_service_is_a_violation() -> None:
    assert failed(Evidence(replies=[reply(1, service="web")])) == ["addressing"]


@pytest.mark.parametrize(
    ("flaw", "code", "versions", "jobs", "is_sound"),
    [
        ("", 0, [2], [], True),
        ("", 0, [1], [], False),
        ("never starts", 1, [1], [], True),
        ("smoke test fails", 0, [2], [], False),
        ("smoke test fails", 1, [2], [], False),
        ("never starts", 1, [1], ["2 migration"], False),
        ("", 75, [2], ["2 migration"], True),
        ("", 75, [1, 2], [], False),
    ],
)
def test_what_runs_after_a_deploy_matches_its_exit_code(
    *, flaw: str, code: int, versions: list[int], jobs: list[str], is_sound: bool
) -> None:
    deploys = [
        Deploy(version=1, flaw="", code=0, begin_s=0, settled_s=1, jobs_ended=0),
        Deploy(version=2, flaw=flaw, code=code, begin_s=5, settled_s=6, jobs_ended=0),
    ]
    replies = [reply(7, target="web", version=one) for one in versions]
    evidence = Evidence(replies=replies, deploys=deploys, jobs=jobs)
    assert failed(evidence) == ([] if is_sound else ["verdict"])
