"""A standstill is reported after a minute, and ordinary waiting never is."""

import pytest

from tests.sched.test_waiting import Tasks
from tests.sched.world import job
from titan.limits import STANDSTILL_MS
from titan.master.leader.attention import AttentionWatch
from titan.spec.model import Concurrency, Rate


class Watched(Tasks):
    def __init__(self):
        super().__init__()
        self.watch = AttentionWatch(lambda: self.now_ms)

    async def kinds_after(self, ms):
        """Return the kinds of what needs attention once this time has passed."""
        for step_ms in (0, ms):
            self.sleep(step_ms)
            self.go()
            list(self.watch.standstills.look(self.state, self.planner, now_ms=self.now_ms))
        found = await self.watch.look(self.state, lambda: self.planner, namespaces=("default",))
        return [item.kind for item in found.items]


async def test_a_worker_full_of_waiting_tasks_is_reported_until_something_starts():
    world = Watched()
    world.join("w")
    running = world.begin(*(job(f"j{n}") for n in range(40)))
    while running:
        world.lends(running[0])
        running = world.go()
    assert await world.kinds_after(STANDSTILL_MS - 1) == []
    assert await world.kinds_after(1) == ["standstill"]
    world.join("another")
    assert await world.kinds_after(1) == []


async def test_memory_of_a_waiting_task_is_a_standstill_once_its_children_have_ended():
    world = Watched()
    world.join("w", slots=4, memory_mb=1000)
    world.begin(*(job(name, resources={"memory_mb": 600}) for name in "ab"))
    world.adds("a", job("child"))
    world.lends("a")
    assert await world.kinds_after(STANDSTILL_MS) == []
    world.end(world.run, "child")
    assert await world.kinds_after(STANDSTILL_MS) == ["standstill"]


@pytest.mark.parametrize(
    "fields",
    [
        {"resources": {"slots": 3}},
        {"resources": {"memory_mb": 600}},
        {"delay_ms": 10**8},
        {"concurrency": (Concurrency(key="k"),)},
        {"rates": (Rate(name="r", limit=1, period_ms=10**7),)},
        {"requirement": ("GPU",)},
    ],
)
async def test_ordinary_waiting_is_no_standstill(fields):
    world = Watched()
    world.join("w", slots=4, memory_mb=1000)
    world.begin(job("a", **fields), job("b", **fields))
    assert "standstill" not in await world.kinds_after(10 * STANDSTILL_MS)
    assert world.job(world.run, "b").state == "PENDING"
