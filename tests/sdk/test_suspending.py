"""A task leaves its process with all of its waits, or not at all."""

import asyncio
import contextvars

import pytest

from titan.api.waits import CountReturns, LendSlot, SuspendAttempt, Wait
from titan.sdk.session import Session
from titan.sdk.task.context import Identity, TaskFacts, shared_by
from titan.sdk.task.waiting import Waiting


class Unanswered(Session):
    """Its writes are noted and stay on their way."""

    def __init__(self):
        super().__init__("127.0.0.1:1")
        self.written = asyncio.Queue()

    async def read(self, query, answer):
        assert isinstance(query, CountReturns)
        return 0

    async def write(self, command, **how):
        self.written.put_nowait(command)
        await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("own", "of_a_thread", "expected"),
    [
        pytest.param(["quick", "slow"], [], LendSlot, id="one is still beginning"),
        pytest.param([], ["quick"], LendSlot, id="only a background thread waits"),
        pytest.param(["quick"], ["quick"], SuspendAttempt, id="both wait"),
    ],
)
async def test_a_task_stays_until_waiting_is_all_it_does(monkeypatch, own, of_a_thread, expected):
    async def look_back(waiting, _steps):
        if waiting.what.signal == "slow":
            await asyncio.Event().wait()

    async def wait_for(signal):
        async with (await client.waits.begin(Wait(signal=signal))).lending():
            await asyncio.Event().wait()

    monkeypatch.setenv("TITAN_ATTEMPT", "7")
    monkeypatch.setenv("TITAN_LEND", "1")
    monkeypatch.setattr(Waiting, "look_back", look_back)
    monkeypatch.setattr(shared_by(7), "suspend_after_s", 0)  # to have it restored
    TaskFacts(Identity("run", "job", 7, 1, 1)).suspend_after(0)
    client = Unanswered()
    waits = [asyncio.create_task(wait_for(signal)) for signal in own]
    waits += [
        asyncio.create_task(wait_for(signal), context=contextvars.Context())
        for signal in of_a_thread
    ]
    first = await client.written.get()
    await client.aclose()
    while waits := [task for task in waits if task.cancel()]:
        await asyncio.sleep(0)
    assert isinstance(first, expected)
    assert not shared_by(7).doing
