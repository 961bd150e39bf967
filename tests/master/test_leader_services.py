"""Leader services start and stop together, and one that fails does not affect the others."""

import asyncio
from types import SimpleNamespace

from titan.master.leader import services


class Flaky(services.LeaderService):
    period_s = ticks = 0

    async def tick(self):
        self.ticks += 1
        if self.ticks == 1:
            raise KeyError("a defect")
        if not self.tasks:
            self.spawn("item", asyncio.Event().wait())
            self.term.started.put_nowait(self.tasks["item"])


async def test_services_survive_a_defect_and_end_with_the_term(monkeypatch):
    monkeypatch.setattr(services, "RETRY_S", 0)
    term, before = SimpleNamespace(is_on=True, started=asyncio.Queue()), asyncio.all_tasks()
    async with services.running([Flaky(term), Flaky(term)]):
        items = [await term.started.get() for _ in range(2)]
    assert all(item.cancelled() for item in items)
    assert asyncio.all_tasks() == before
