"""A task leaves its process with all of its waits, or not at all."""

import asyncio

from titan.api.waits import CountReturns, SuspendAttempt, Wait
from titan.sdk.task.context import shared_by
from titan.sdk.task.waiting import Waiting
from titan.sdk.transport.session import ClientCore


class Unanswered(ClientCore):
    """Its writes are noted and stay on their way."""

    def __init__(self):
        super().__init__("127.0.0.1:1")
        self.written = asyncio.Queue()

    async def _read(self, query, answer):
        assert isinstance(query, CountReturns)
        return 0

    async def _write(self, command, **how):
        self.written.put_nowait(command)
        await asyncio.Event().wait()


async def test_a_task_stays_while_another_of_its_waits_is_still_beginning(monkeypatch):
    async def look_back(waiting, _steps):
        if waiting.what.signal == "slow":
            await asyncio.Event().wait()

    async def wait_for(signal):
        async with (await client._waits.begin(Wait(signal=signal))).lending():
            await asyncio.Event().wait()

    monkeypatch.setenv("TITAN_ATTEMPT", "7")
    monkeypatch.setenv("TITAN_LEND", "1")
    monkeypatch.setattr(Waiting, "look_back", look_back)
    monkeypatch.setattr(shared_by(7), "suspend_after_s", 0)
    client = Unanswered()
    waits = [asyncio.create_task(wait_for(signal)) for signal in ("quick", "slow")]
    first = await client.written.get()
    await client.close()
    while waits := [task for task in waits if task.cancel()]:
        await asyncio.sleep(0)
    assert not isinstance(first, SuspendAttempt)
    assert not shared_by(7).doing
