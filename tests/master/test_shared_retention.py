"""Retention among namespaces: their own limits, their shares of the cluster's, and what was deleted."""

from __future__ import annotations

import hashlib
import random
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.fsm.driver import job
from tests.master.archives import Archive
from titan import limits
from titan.api.cluster import SetRetention
from titan.api.files import PublishBlob
from titan.api.namespaces import ListNamespaces, RemoveNamespace
from titan.api.retention import SetNamespaceRetention, SetPipelineRetention
from titan.api.runs import CancelRun, SubmitRun
from titan.api.storage import PruneRuns
from titan.fsm.machine import Machine
from titan.fsm.queries.views import read
from titan.ids import Digest, RunId
from titan.master.storage.shares import fair_shares

DAY_MS = 86_400_000


@pytest.fixture
async def archive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Archive]:
    monkeypatch.setattr(limits, "HISTORY_WAIT_S", 60)
    async with Archive(tmp_path).serving() as made:
        yield made


def finished(archive: Archive, namespace: str, count: int, name: str = "x") -> list[RunId]:
    """Runs a minute apart, each with two jobs and 100 bytes."""
    runs = []
    for _ in range(count):
        runs.append(RunId(f"r{archive.state.index}"))
        digest = Digest(hashlib.sha256(runs[-1].encode()).hexdigest())
        archive.do(PublishBlob(digest=digest, size=100, holders=("m1",)))
        submit = SubmitRun(run=runs[-1], name=name, jobs=(job("a"), job("b")), bundle=digest)
        for command in (submit, CancelRun(run=runs[-1])):
            archive.do(command, namespace=namespace)
        archive.wait(60_000)
    return runs


async def enforced(archive: Archive, namespace: str) -> list[RunId]:
    """The runs that still have their files."""
    archive.wait(1)
    await archive.enforce()
    await archive.lead()
    copy = Machine()
    copy.restore(archive.machine.freeze())
    assert copy.state == archive.state
    return [one.id for one in reversed(await archive.listed(namespace)) if not one.files_expired]


def cuts(archive: Archive) -> dict[tuple[str, str], int]:
    found = read(archive.state, ListNamespaces())
    return {(one.name, cut.limit): cut.runs for one in found for cut in one.deleted}


def test_shares_are_what_remains_if_the_largest_user_loses_one_at_a_time() -> None:
    rng = random.Random(0)
    for _ in range(300):
        used = Counter({name: rng.randrange(9) for name in "abcd"})
        limit, left = rng.randrange(30), used.copy()
        while left.total() > limit:
            left[left.most_common(1)[0][0]] -= 1
        assert sorted(({**used} | fair_shares(used, limit)).values()) == sorted(left.values())


@pytest.mark.parametrize("is_archived", [False, True])
@pytest.mark.parametrize(
    ("limit", "value"),
    [("runs", {"runs_max": 6}), ("jobs", {"jobs_max": 12}), ("size", {"bytes_max": 600})],
)
async def test_the_largest_user_of_a_limit_loses_first_and_is_told(
    archive: Archive, limit: str, value: dict[str, Any], is_archived: bool
) -> None:
    few = finished(archive, "quiet", 2)
    if is_archived:
        await archive.writer.archive(few)
    archive.do(SetRetention(**value))
    many = finished(archive, "busy", 9)
    assert await enforced(archive, "busy") == many[-4:]
    assert await enforced(archive, "quiet") == few
    assert cuts(archive) == {("busy", f"cluster.{limit}"): 5}
    assert archive.state.history_cuts["busy"][0].until_ms == archive.now_ms - 5 * 60_000 - 2
    few += finished(archive, "quiet", 3)
    assert await enforced(archive, "busy") == many[-3:]
    if not (is_archived and limit == "size"):  # which takes a segment's files at once
        assert await enforced(archive, "quiet") == few[-3:]


async def test_a_share_spares_the_runs_that_their_pipeline_keeps_longer(archive: Archive) -> None:
    rare, many = finished(archive, "team", 3, "audit"), finished(archive, "team", 5)
    archive.do(SetPipelineRetention(name="audit", keep_ms=99 * DAY_MS), namespace="team")
    archive.do(SetRetention(runs_max=4))
    assert await enforced(archive, "team") == rare[-2:] + many[-2:]


@pytest.mark.parametrize(
    ("limit", "value"),
    [("runs", {"runs_max": 2}), ("jobs", {"jobs_max": 5}), ("age", {"keep_ms": 150_000})],
)
async def test_the_limits_of_a_namespace_delete_only_its_runs(
    archive: Archive, limit: str, value: dict[str, Any]
) -> None:
    others, own = finished(archive, "default", 3), finished(archive, "team", 6)
    await archive.writer.archive(own[:3])
    archive.do(SetNamespaceRetention(name="team", **value))
    assert await enforced(archive, "team") == own[-2:]
    assert await enforced(archive, "default") == others
    assert cuts(archive) == {("team", f"namespace.{limit}"): 4}
    archive.do(PruneRuns(), namespace="team")
    archive.do(RemoveNamespace(name="team"))
    left = {name: [cut.runs for cut in own] for name, own in archive.state.history_cuts.items()}
    assert (left, archive.state.namespace_retention) == ({"*": [6]}, {})
    assert archive.refuse(SetNamespaceRetention(name="team", **value)) == "unknown_namespace"


async def test_a_namespace_keeps_files_and_records_for_its_own_times(archive: Archive) -> None:
    finished(archive, "default", 1)
    own = finished(archive, "team", 2)
    archive.do(SetRetention(keep_ms=10 * DAY_MS))
    archive.do(SetNamespaceRetention(name="team", keep_ms=20 * DAY_MS, history_ms=50 * DAY_MS))
    for days, with_files, records in ((19, own, own), (3, [], own), (27, [], own), (2, [], [])):
        archive.wait(days * DAY_MS)
        assert await enforced(archive, "team") == with_files
        assert (await archive.ids("team"), await archive.ids()) == (records, [])


async def test_a_later_age_of_files_leaves_that_of_records(archive: Archive) -> None:
    runs = {name: finished(archive, name, 1) for name in ("default", "team")}
    archive.do(SetRetention(history_ms=archive.state.retention.history_ms))
    archive.do(SetNamespaceRetention(name="team", history_ms=50 * DAY_MS))
    archive.do(SetRetention(keep_ms=DAY_MS))
    archive.do(SetNamespaceRetention(name="team", keep_ms=DAY_MS))
    archive.wait(3 * DAY_MS)
    for name, own in runs.items():
        assert (await enforced(archive, name), await archive.ids(name)) == ([], own)


async def test_a_namespaces_age_of_files_leaves_the_records_that_the_cluster_was_told_to_keep(
    archive: Archive,
) -> None:
    own = finished(archive, "team", 1)
    archive.do(SetRetention(history_ms=730 * DAY_MS))
    archive.do(SetNamespaceRetention(name="team", keep_ms=DAY_MS))
    archive.wait(3 * DAY_MS)
    assert (await enforced(archive, "team"), await archive.ids("team")) == ([], own)


async def test_an_age_of_records_that_would_have_no_effect_is_refused(archive: Archive) -> None:
    finished(archive, "team", 1)
    before = archive.state.retention
    assert archive.refuse(SetRetention(history_ms=7 * DAY_MS)) == "invalid"
    assert archive.refuse(SetNamespaceRetention(name="team", history_ms=7 * DAY_MS)) == "invalid"
    assert (archive.state.retention, archive.state.namespace_retention) == (before, {})
    archive.do(SetNamespaceRetention(name="team", history_ms=7 * DAY_MS, keep_ms=7 * DAY_MS))


async def test_a_short_age_applies_when_it_is_set_and_then_within_an_hour(archive: Archive) -> None:
    archiver = archive.archiver()
    (first,) = finished(archive, "team", 1)
    archive.wait(61_000)
    await archiver.tick()
    archive.do(SetNamespaceRetention(name="team", keep_ms=60_000, history_ms=50 * DAY_MS))
    await archiver.tick()
    assert first not in archive.state.runs
    (second,) = finished(archive, "team", 1)
    for wait_ms, stays in ((61_000, True), (3_600_000, False)):
        archive.wait(wait_ms)
        await archive.lead()
        assert (second in archive.state.runs) == stays
    assert [one.files_expired for one in await archive.listed("team")] == [True, True]


async def test_a_count_says_what_it_has_deleted_without_namespaces_too(archive: Archive) -> None:
    archive.do(SetRetention(runs_max=1))
    finished(archive, "default", 3)
    assert cuts(archive) == {("default", "cluster.runs"): 2}
