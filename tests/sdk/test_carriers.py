"""What passes from one call of a function's process to the next, and when a task counts as blocked."""

import asyncio
import threading
from concurrent.futures import Future

import pytest

from tests.sdk.in_process import InProcess
from titan.common.singletons import OverlappingCall
from titan.sdk.open_runs import carrier
from titan.sdk.task.blocking import Blocking
from titan.spec.call_marks import LOADED_VARIABLE


class Sender:
    """Leaves a side task and a warning behind."""

    def __init__(self, cluster):
        self.cluster = cluster

    async def serve(self):
        self.cluster.warned.add("dropped")
        self.left = self.cluster.beside(asyncio.Event().wait(), name="watch")


@pytest.fixture
def take(tmp_path, monkeypatch):
    monkeypatch.setenv(LOADED_VARIABLE, "1")
    monkeypatch.delenv("TITAN_CREDENTIALS", raising=False)
    runtime = InProcess(tmp_path)
    yield lambda key: carrier.carrier_for(key, connect=lambda: runtime.connect(None))
    while carrier._spare:
        _, spare = carrier._spare.popitem()
        spare.loop.call_soon_threadsafe(spare._next.put_nowait, None)
        spare.thread.join()


def serve(taken):
    sender = Sender(taken.cluster)
    taken.start(sender, owner=sender, new_loop=asyncio.new_event_loop)()
    return sender


def test_the_next_run_gets_the_session_without_what_the_last_has_left(take):
    sender = serve(first := take("settings"))
    assert sender.left.cancelled()
    assert not first.cluster.warned
    assert take("settings") is first
    assert take("settings") is not first
    assert serve(first).left.cancelled()


def test_a_run_without_calls_gives_the_session_back(take):
    serve(first := take("settings"))
    take("settings").give_back()
    assert take("settings") is first
    first.give_back()


def test_a_process_keeps_one_session_and_only_for_equal_settings(take):
    serve(first := take("red"))
    serve(second := take("blue"))
    assert second is not first
    second.thread.join()
    assert list(carrier._spare.values()) == [first]


@pytest.mark.parametrize("why", ["credentials", "overlap", "no task"])
def test_a_session_is_not_shared_where_no_job_token_separates_its_users(take, monkeypatch, why):
    serve(first := take("settings"))
    if why == "credentials":
        monkeypatch.setenv("TITAN_CREDENTIALS", "ann")
    elif why == "overlap":
        monkeypatch.setattr(OverlappingCall, "count_max", 2)
    else:
        monkeypatch.delenv(LOADED_VARIABLE)
    assert take("settings") is not first


@pytest.mark.parametrize(
    ("other", "is_done", "is_told"),
    [("titan-sdk", False, True), ("training", False, False), ("titan-sdk", True, False)],
)
async def test_a_task_is_blocked_while_its_only_thread_waits(monkeypatch, other, is_done, is_told):
    threads = [threading.main_thread(), threading.Thread(name=other)]
    monkeypatch.setattr(threading, "enumerate", lambda: threads)
    blocking, future, told = Blocking(), Future(), []
    blocking.then(lambda: told.append(True))
    blocking.begin(future)
    if is_done:
        future.set_result(None)
    await asyncio.sleep(0)
    assert bool(told) == is_told
