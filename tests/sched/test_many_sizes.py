"""Jobs of many different sizes: each plan stays short, no room is left idle, and no job starves."""

from __future__ import annotations

import heapq
import random

import pytest

from tests.counted import counted
from tests.sched.test_properties import check_nothing_startable_is_left
from tests.sched.test_reservations import Timed
from tests.sched.world import World, job
from titan import limits
from titan.api.teams import SetTeam
from titan.ids import AttemptId
from titan.sched import planner


class Backlog(World):
    """More jobs than the workers have room for. Each takes 5 to 30 minutes."""

    def __init__(self, *, workers: int, jobs: int, teams: int = 1, quota: int = 0) -> None:
        super().__init__()
        self.rng = random.Random(1)
        self.ends: list[tuple[int, AttemptId, int]] = []
        self.calls: list[int] = []  # of each plan
        for number in range(workers):
            size = (4, 8, 16)[number % 3]
            self.join(f"w{number}", slots=size, cpu_milli=size * 1000, memory_mb=size * 4096)
        for team in range(teams):
            if quota:
                self.must(SetTeam(name=f"t{team}", quota={"slots": quota}))
            specs = [job(f"j{n}", resources=self._size()) for n in range(jobs // teams)]
            self.submit(*specs, team=f"t{team}")
        self.settle()

    def _size(self) -> dict[str, int]:
        return {
            "cpu_milli": self.rng.randint(1, 3) * 1000,
            "memory_mb": self.rng.randint(1024, 15_000),
        }

    def settle(self) -> None:
        while True:
            proposals, calls = counted(lambda: self.propose(limit=128))
            self.calls.append(calls)
            self.commit(proposals)
            for proposal in proposals:
                took_ms = self.rng.randrange(300_000, 1_800_000)
                attempt = self.live(proposal.run, proposal.job)
                heapq.heappush(self.ends, (self.now_ms + took_ms, attempt.id, took_ms))
            if not proposals and not self.planner.is_behind:
                return

    def end_next(self) -> None:
        self.now_ms, attempt, took_ms = heapq.heappop(self.ends)
        self.finish(attempt, us=took_ms * 1000)
        self.settle()


@pytest.mark.slow
@pytest.mark.parametrize(("teams", "quota"), [(1, 0), (5, 0), (1, 20)])
def test_hundreds_of_sizes_make_no_plan_long(teams: int, quota: int) -> None:
    world = Backlog(workers=60, jobs=900, teams=teams, quota=quota)
    filled = len(world.calls)
    for _ in range(10):
        world.end_next()
    assert max(world.calls) < 100_000
    assert sum(world.calls[filled:]) / 10 < 100_000


@pytest.mark.parametrize("teams", [1, 3])
@pytest.mark.parametrize("work_max", [1, limits.PLAN_WORK_MAX])
def test_plans_that_stop_early_still_start_every_job_that_has_room(
    monkeypatch: pytest.MonkeyPatch, teams: int, work_max: int
) -> None:
    monkeypatch.setattr(planner, "PLAN_WORK_MAX", work_max)
    world = Backlog(workers=8, jobs=75, teams=teams)
    while world.ends:
        world.end_next()
        check_nothing_startable_is_left(world)
    assert all(run.ended_ms for run in world.state.runs.values())


@pytest.mark.parametrize("has_quota", [False, True])
def test_lanes_that_are_woken_in_turn_keep_the_order_of_the_queue(has_quota: bool) -> None:
    world, rng = World(), random.Random(1)
    world.join("w", slots=2 if has_quota else 1, mem=200)
    if has_quota:
        world.must(SetTeam(name="default", quota={"slots": 1}))
    specs = [job(f"j{n}", priority=rng.randint(1, 9), resources={"mem": 90 - n}) for n in range(40)]
    run = world.submit(*specs)
    for spec in sorted(specs, key=lambda spec: -spec.priority):
        assert world.plan() == [(spec.id, "w")]
        world.end(run, spec.id)


@pytest.mark.parametrize("has_one_pipeline", [False, True])
def test_large_jobs_behind_many_that_can_never_start_are_not_starved(
    monkeypatch: pytest.MonkeyPatch,
    has_one_pipeline: bool,
) -> None:
    monkeypatch.setattr(limits, "RESERVATION_LANES_MAX", 16)

    def name(kind: str) -> str:
        return "all" if has_one_pipeline else kind

    world = Timed(9, mem=1000)
    world.start(name("db"), 10**9, type="service")
    for number in range(8):
        world.start(name("first"), 100 + number * 100)
    for number in range(20):
        world.start(name("never"), 1000, slots=9, priority=9, resources={"mem": 1 + number})
    large = [
        world.start(name("large"), 500, slots=8, priority=5, resources={"mem": 1 + number})
        for number in range(12)
    ]
    for number in range(20):
        small = world.start(name("small"), 1000, count=30, resources={"mem": 1 + number})
    world.work(30_000)
    assert None not in map(world.waited_ms, large)
    assert not world.state.runs[small].ended_ms


@pytest.mark.parametrize("teams", [1, 4])
def test_heads_in_order_agree_with_sorting_the_lanes_after_cancellations(teams: int) -> None:
    world, rng = World(), random.Random(1)
    runs = [
        world.submit(
            job("a", priority=rng.randint(1, 3), resources={"mem": rng.randint(1, 30)}),
            name=f"p{rng.randrange(teams)}",
            team=f"t{rng.randrange(teams)}",
        )
        for _ in range(150)
    ]
    assert not world.plan()  # parks all lanes
    queue = world.planner.queue
    rng.shuffle(runs)
    for part, step in enumerate((1, 2, 1, 20)):
        for run in runs[part::5]:
            queue.discard(world.job(run, "a").seq)
        lanes, found = list(queue.lanes.values())[::step], []
        for _ in range(3):  # once for each priority
            rest = [lane for lane in lanes if lane not in found]
            found += map(queue.lane_of, queue.heads_in_order(rest))
        assert found == sorted(lanes, key=queue.standing)


def test_full_workers_are_not_searched_again_until_a_job_could_use_them() -> None:
    def calls_for_a_new_size(workers: int) -> int:
        world = World()
        for number in range(workers):
            world.join(f"w{number:03}", slots=4, mem=100)
        # Without a slot, the end of such a job does not change its worker's load.
        full = world.submit(
            *(job(f"j{n}", resources={"slots": 0, "mem": 90}) for n in range(workers))
        )
        world.submit(job("first", resources={"mem": 20}))
        assert len(world.plan()) == workers
        world.submit(job("larger", resources={"mem": 30}))
        placed, calls = counted(world.plan)
        assert not placed
        world.end(full, "j0")
        assert world.plan() == [("first", "w000"), ("larger", "w000")]
        world.submit(job("smaller", resources={"mem": 10}))
        assert world.plan() == [("smaller", "w001")]
        return calls

    assert calls_for_a_new_size(100) == calls_for_a_new_size(10)
