"""A master with packed calls: its counts, its searches, its storage budget and its idle work."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from bench.titan.backlog import call_of
from bench.titan.site import open_site
from tests.cluster.cluster import wait_until
from tests.fsm.readings import totals_of
from tests.master.archives import Archive, _Term
from tests.master.queues import ended, queued
from tests.master.test_history import archive
from tests.master.test_tasks import (
    test_each_call_is_in_one_count_and_a_delay_is_no_wait,
    test_each_channel_is_alerted_at_its_own_age_of_the_oldest_call,
)
from titan import limits
from titan.api.activity import SearchRuns
from titan.api.jobs import FinishAttempt
from titan.api.notes import AddNote
from titan.api.tasks import GetTask
from titan.api.workers import JoinWorker
from titan.errors import LimitExceeded
from titan.fsm.state.packed import PackedCall
from titan.ids import WorkerId
from titan.master.duties import deadlock_monitor
from titan.master.duties.storage_budgets import StorageEnforcer
from titan.master.history import reading
from titan.master.process import slices
from titan.master.storage.usage import Usage, measure
from titan.sdk import AsyncClient

__all__ = [
    "archive",
    "test_each_call_is_in_one_count_and_a_delay_is_no_wait",
    "test_each_channel_is_alerted_at_its_own_age_of_the_oldest_call",
]


@pytest.fixture(autouse=True)
def packs_every_call(monkeypatch) -> None:
    monkeypatch.setattr(limits, "UNPACKED_RUNS_MAX", 0)


async def test_a_call_is_counted_once_while_it_is_packed_and_unpacked(archive: Archive) -> None:
    first, *_ = queued(archive, 3)
    assert (await archive.ask(GetTask(name="mail"))).waiting == 3
    with patch.object(limits, "UNPACKED_RUNS_MAX", 100):
        archive.apply(AddNote(run=first, text=""))  # It is refused, so only the packing changes.
    assert type(archive.run(first)) is not PackedCall
    assert (await archive.ask(GetTask(name="mail"))).waiting == 3
    archive.apply(AddNote(run=first, text=""))
    assert type(archive.run(first)) is PackedCall
    assert (await archive.ask(GetTask(name="mail"))).waiting == 3


async def test_periodic_work_reads_no_packed_call(archive: Archive) -> None:
    calls, seen, usage = queued(archive, 20), [], Usage()
    with patch.object(PackedCall, "unpack", side_effect=AssertionError):
        assert not await slices.runs_where(archive.state, seen.append)
        assert vars(await slices.totals_of(archive.state)) == vars(totals_of(archive.state))
        list(measure(archive.state, usage))
    assert len(seen) == 2  # the form, and the first call, which found no other run
    assert 20 * 300 < usage.parts["default"]["live runs"] < 20 * 800
    found = await slices.runs_where(archive.state, lambda run: run.name == "mail")
    assert [run.id for run in found] == calls


async def test_a_search_beside_a_backlog_counts_once_what_is_archived_meanwhile(
    archive: Archive, monkeypatch
) -> None:
    queued(archive, 4)
    done, passes = ended(archive, 3), []

    async def interrupted(state, *, size):
        passes.append(size)
        async for part in slices.newest_runs(state, size=size):
            yield part
        await archive.writer.archive(done[:2])

    monkeypatch.setattr(reading, "newest_runs", interrupted)
    assert (await archive.ask(SearchRuns(name="mail"))).total == 7
    assert len(passes) == 1


async def test_deadlocks_are_searched_again_only_after_an_entry(archive: Archive) -> None:
    term = _Term(archive)
    term.attention = type("Attention", (), {})()
    monitor = deadlock_monitor.DeadlockMonitor(term, lambda: archive.now_ms)
    with patch.object(deadlock_monitor, "runs_where", wraps=slices.runs_where) as search:
        for _ in range(2):
            queued(archive)
            await monitor.tick()
            await monitor.tick()
    assert search.call_count == 2


@pytest.mark.slow
async def test_a_backlog_that_fills_the_budget_refuses_calls_and_drains(tmp_path) -> None:
    async with (
        open_site(tmp_path, namespaces=1) as site,
        AsyncClient(masters=[site.master.config.listen], deadline=120) as client,
    ):
        state = site.term.state
        await site.commit((0, call_of(number)) for number in range(300))
        for name in "abcd":
            await client.store.set(name, "x" * 115_000)
        # A budget below the usage takes that usage as its baseline, so the first calls may start.
        await client.cluster.storage.set("default", memory="1MB")
        enforcer = StorageEnforcer(site.term, site.master.member.peers, site.master.storage)

        async def enforce() -> None:
            """Commit baselines and holds now. All calls could end before the leader's next tick."""
            await site.master.storage.refresh()
            await enforcer.tick()

        await enforce()
        with pytest.raises(LimitExceeded, match="budget"):
            await client._session.write(call_of(0))
        await site.commit(
            [
                (
                    0,
                    JoinWorker(
                        worker=WorkerId("w"), incarnation=1, slots=50, capabilities=("GENERAL",)
                    ),
                )
            ]
        )
        await site.admit_workers()

        async def finish_some() -> int:
            await enforce()
            await site.commit(
                [(0, FinishAttempt(attempt=one, exit_code=0)) for one in state.attempts]
            )
            return (await client.tasks.get("mail")).completed

        await wait_until(finish_some, lambda completed: completed == 300, timeout_s=60)
        assert state.segments
