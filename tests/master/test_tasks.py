"""A task's counts are exact, wherever its calls are."""

from __future__ import annotations

import random
from functools import partial

import pytest

from tests.fsm.driver import job
from tests.fsm.test_channels import listen, words
from tests.master.archives import Archive
from tests.master.queues import ended, queued
from tests.master.test_history import archive, finished
from tests.master.test_notices import monitor_of
from titan.api.activity import ListDetachedTasks
from titan.api.jobs import AssignAttempt, FinishAttempt
from titan.api.pauses import PauseStarts
from titan.api.repairs import RepairRun
from titan.api.runs import CancelRun, SubmitRun
from titan.api.tasks import PHASES, GetTask, ListTasks
from titan.errors import NotFound
from titan.fsm.activity.attention import attention
from titan.fsm.activity.tasks import CallCounts
from titan.fsm.queries.views import read
from titan.master.history.tasks import recent_failures, task_totals
from titan.master.metrics.tasks import task_series
from titan.master.notices.backlogs import backlog_alerts
from titan.spec.model import Concurrency

__all__ = ["archive"]
MAIL = GetTask(name="mail")


async def test_each_call_is_in_one_count_and_a_delay_is_no_wait(archive: Archive) -> None:
    (delayed,) = queued(archive, options={"delay_ms": 3_600_000})
    ended(archive, 2, error="KeyError", options={"retries": 1, "retry_backoff_ms": 20_000})
    ended(archive, 3)
    ended(archive, 4, error="KeyError")
    running, cancelled, *waiting = queued(archive, 7)
    archive.assign(running, "call")
    archive.do(CancelRun(run=cancelled))
    archive.do(PauseStarts(pipeline="mail", reason="outage"))
    archive.wait(5000)
    task = await archive.ask(MAIL)
    assert [getattr(task, phase) for phase in PHASES] == [5, 1, 1, 2, 4, 3, 1]
    assert (task.oldest_call, task.oldest_wait_ms, task.pause.reason) == (
        waiting[0],
        5004,
        "outage",
    )
    assert "outage" in task.wait_reason
    for call in list(archive.state.runs)[1:]:
        archive.apply(CancelRun(run=call))
    archive.wait(archive.run(delayed).created_ms + 3_600_007 - archive.now_ms)
    task = await archive.ask(MAIL)
    assert (task.waiting, task.delayed, task.oldest_wait_ms) == (1, 0, 7)


async def test_archiving_and_restoring_change_no_count_or_group(archive: Archive) -> None:
    first = ended(archive, 3, error="KeyError mail.py:7")
    archive.wait(120_000)
    first += ended(archive, error="KeyError mail.py:7")
    others = ended(archive, 2, error="KeyError mail.py:9") + ended(
        archive, error="OSError mail.py:9"
    )
    others += ended(archive, 2) + ended(archive, name="sms") + finished(archive, name="mail")
    queries = (MAIL, ListTasks(), ListDetachedTasks())
    before = [await archive.ask(query) for query in queries]
    assert [(it.error, it.place, it.count, it.example) for it in before[0].failures] == [
        ("KeyError", "mail.py:7", 4, first[-1]),
        ("KeyError", "mail.py:9", 2, others[1]),
        ("OSError", "mail.py:9", 1, others[2]),
    ]
    assert [(it.completed, it.failed) for it in before[0].minutes[-3:]] == [(0, 3), (0, 0), (2, 4)]
    for part in (first[:2], first[2:] + others):
        await archive.writer.archive(part)
        assert [await archive.ask(query) for query in queries] == before
    for archive.is_current, call in ((False, first[0]), (True, first[3])):  # keeps the old segment
        assert not await archive.writer.restore(call, namespace="default")
        assert [await archive.ask(query) for query in queries] == before


@pytest.mark.parametrize("seed", range(3))
async def test_followed_counts_equal_those_counted_anew(archive: Archive, seed: int) -> None:
    rng, calls = random.Random(seed), queued(archive)
    for _ in range(150):
        call, draw = rng.choice(calls), rng.random()
        if draw < 0.1:
            keys = rng.choice(
                [(), (Concurrency(key="k"),), (Concurrency(key="k", counts="running"),)]
            )
            options = {"delay_ms": rng.choice([0, 3000]), "retries": 1, "concurrency": keys}
            calls += queued(archive, options=options)
        elif draw < 0.35:
            archive.wait(1000)
        elif draw < 0.37:
            archive.machine.restore(archive.machine.freeze())
        elif draw < 0.5:
            archive.apply(rng.choice([CancelRun, RepairRun])(run=call))
        elif attempt := archive.job(call, "call").live:
            archive.do(FinishAttempt(attempt=attempt, exit_code=rng.choice([0, 1, 1])))
        else:
            archive.apply(AssignAttempt(run=call, job="call", worker="w1"))
        assert await archive.ask(ListTasks()) == read(archive.state, ListTasks())


async def test_a_backlog_that_only_waits_is_not_counted_again(
    archive: Archive, monkeypatch: pytest.MonkeyPatch
) -> None:
    queued(archive, 5)
    await archive.ask(MAIL)
    monkeypatch.delattr(CallCounts, "update")
    archive.wait(1000)
    assert (await archive.ask(MAIL)).waiting == 5


async def test_namespaces_see_their_own_tasks(archive: Archive) -> None:
    queued(archive, 2)
    archive.do(SubmitRun(run="r", name='a"b', jobs=(job("a"),), is_detached=True), namespace="ml")
    archive.do(PauseStarts(pipeline='a"b'), namespace="ml")
    (task,) = await archive.ask(ListTasks(), "ml")
    assert (task.name, task.waiting, task.pause.namespace) == ('a"b', 1, "ml")
    with pytest.raises(NotFound):
        await archive.ask(MAIL, "ml")
    totals, _ = await task_totals(archive.store, None)
    assert set(task_series(totals, now_ms=archive.now_ms + 999)) >= {
        'titan_task_calls{namespace="ml",task="a\\"b",state="waiting"} 1\n',
        'titan_task_oldest_wait_seconds{task="mail"} 1.0\n',
    }


@pytest.mark.parametrize("archived", [3, 4])
async def test_the_attention_list_has_one_line_with_the_true_count(
    archive: Archive, archived: int
) -> None:
    await archive.writer.archive(ended(archive, error="KeyError"))
    archive.wait(2 * 86_400_000)
    calls = ended(archive, 2, error="KeyError") + ended(archive, 2, error="OSError")
    await archive.writer.archive(calls[:archived])
    await archive.store.catch_up(None)
    failed = await recent_failures(archive.store)
    found = attention(
        archive.state, namespaces=["default"], now_ms=archive.now_ms, failed_calls=failed
    )
    assert [(it.subject, it.count, it.run) for it in found.items] == [("mail", 4, calls[-1])]


async def test_each_channel_is_alerted_at_its_own_age_of_the_oldest_call(archive: Archive) -> None:
    listen(archive, "chat", backlog=60_000)
    listen(archive, "pager", backlog=600_000)
    monitor = monitor_of(archive)
    monitor.backlogs = partial(backlog_alerts, archive.store)
    (oldest,) = queued(archive)
    for _ in range(4):  # The queue is never empty, but it moves.
        archive.wait(40_000)
        await monitor.tick()
        archive.run_job(oldest, "call")
        (oldest,) = queued(archive)
    assert words(archive) == []
    archive.wait(60_000)
    await monitor.tick()
    archive.run_job(oldest, "call")
    await monitor.tick()
    assert words(archive, "chat") == [("backlog", False), ("backlog", True)]
    assert words(archive, "pager") == []


async def test_durations_omit_the_wait_on_a_worker(archive: Archive) -> None:
    calls = queued(archive, 2)
    for call, duration_us in zip(calls, (100, 40_000), strict=True):
        attempt = archive.assign(call, "call")
        archive.wait(900)
        archive.do(FinishAttempt(attempt=attempt, exit_code=0, duration_us=duration_us))
    await archive.writer.archive(calls[1:])
    task = await archive.ask(MAIL)
    assert (task.mean_ms, task.longest_ms) == (20, 40)
