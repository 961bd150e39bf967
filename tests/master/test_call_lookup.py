"""What masters answer about detached calls: in memory, archived and deleted."""

import asyncio

import pytest

from tests.fsm.driver import MachineDriver, job
from tests.master.archives import Archive
from tests.master.test_history import archive, finished  # noqa: F401
from titan.api import security
from titan.api.activity import GetActivity, ListDetachedTasks
from titan.api.calls import GetCall
from titan.api.cluster import SetRetention
from titan.api.mutations import ChangeEdit, Fields, MutateRun
from titan.api.runs import NOT_DETACHED
from titan.errors import NotFound
from titan.fsm.activity.attention import open_failures
from titan.fsm.queries.views import read
from titan.ids import drawn_at_ms, run_id_of
from titan.master.history.unused_ids import UnusedIds


async def test_an_archived_call_is_found_and_filtered(archive: Archive) -> None:  # noqa: F811
    others, calls = finished(archive), finished(archive, 9, is_detached=True)
    await archive.lead()
    assert calls[0] not in archive.state.runs
    assert (await archive.ask(GetCall(run=calls[0]))).result.state == "COMPLETED"
    for origin, runs in (("detached", calls), (NOT_DETACHED, others)):
        assert [run.id for run in await archive.listed(origin=origin)] == runs[::-1]


async def test_ids_that_are_asked_together_share_a_query_and_only_new_ones_are_unused(
    archive: Archive,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    calls = finished(archive, 9, is_detached=True)
    await archive.lead()
    await archive.store.catch_up(None)
    (live,), ask, queries = finished(archive, 1), archive.store.ask, []
    monkeypatch.setattr(archive.store, "ask", lambda *a, **k: queries.append(a) or ask(*a, **k))
    assert (calls[0] in archive.state.runs, live in archive.state.runs) == (False, True)
    unused, new = UnusedIds(archive.store), run_id_of(2**99)
    asked = (unused.includes(run, namespace="default") for run in (calls[0], new, live))
    assert await asyncio.gather(*asked) == [False, True, False]
    assert len(queries) == 1
    archive.store._index.discard()
    assert not await unused.includes(calls[0], namespace="default")


async def test_an_expired_id_is_told_from_an_unknown_one(archive: Archive) -> None:  # noqa: F811
    async def code_of(run: str, namespace: str = "default", created_ms: int = 0) -> str:
        with pytest.raises(NotFound) as raised:
            await archive.ask(GetCall(run=run, created_ms=created_ms), namespace)
        return raised.value.code

    archive.wait(3_600_000)
    old, kept = finished(archive, 2, is_detached=True)
    created_ms = archive.state.runs[old].created_ms
    drawn = run_id_of(created_ms << 50)
    assert (drawn_at_ms(drawn), await code_of(drawn)) == (created_ms, "not_found")
    archive.do(SetRetention(runs_max=1))
    archive.wait(1000)
    assert await code_of(drawn) == await code_of(old, created_ms=created_ms) == "expired"
    assert await code_of(kept, created_ms=created_ms) == "expired"  # Its key was used again.
    assert await code_of(run_id_of((created_ms + 3_600_000) << 50)) == "not_found"
    assert await code_of(drawn, "team") == "not_found"


def test_calls_are_grouped_and_a_success_hides_no_failure() -> None:
    machine = MachineDriver()
    machine.join()
    failed = finished(machine, exit_code=1, is_detached=True)
    finished(machine, 2, is_detached=True)
    for _ in range(3):
        machine.submit([job("a")], is_detached=True)
    (task,) = read(machine.state, ListDetachedTasks())
    assert task.calls == {"FAILED": 1, "COMPLETED": 2, "PENDING": 3}
    activity = read(machine.state, GetActivity())
    assert (len(activity.live), activity.live_total) == (1, 3)
    (unresolved,) = open_failures(machine.state, now_ms=machine.now_ms)
    assert [run.id for run in unresolved] == failed


def test_a_call_that_another_user_has_edited_has_no_sole_author() -> None:
    machine = MachineDriver()
    machine.do(security.TrustRoot(digest="ca", certificate=b"PEM", issues=True))
    for name in ("ann", "dan"):
        machine.do(security.SetUser(name=name, role="submitter"))
    run = machine.submit([job("a")], owner="ann", is_detached=True)
    for editor, author in (("ann", "ann"), ("dan", None)):
        edit = ChangeEdit(job="a", set=Fields(env={"PYTHONPATH": editor}))
        machine.do(MutateRun(run=run, edits=(edit,), by=editor))
        assert read(machine.state, GetCall(run=run)).author == author
