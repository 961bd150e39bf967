"""Urgent work that finds no room displaces what says `preemptible`, and no more of it than needed."""

from __future__ import annotations

import pytest

from tests.sched.world import World, job
from titan.api.jobs import ReleaseAttempt
from titan.api.teams import SetTeam
from titan.ids import AttemptId


@pytest.fixture
def world() -> World:
    return World()


def displaced(world: World) -> list[str]:
    """The jobs that are asked to give way; they do."""
    found = world.planner.preemptions(now_ms=world.now_ms)
    names = [world.state.attempts[attempt].job for attempt in found]
    for attempt in found:
        world.must(ReleaseAttempt(attempt=AttemptId(attempt), cause="preempted"))
    return list(names)


def test_the_least_urgent_goes_and_comes_back_when_there_is_room(world: World) -> None:
    world.join("a", slots=3)
    world.submit(
        job("kept"), job("low", preemptible=True), job("mid", preemptible=True, priority=2)
    )
    assert len(world.plan()) == 3
    assert displaced(world) == []
    urgent = world.submit(job("urgent", priority=5))
    assert world.plan() == []
    assert displaced(world) == ["low"]
    assert world.plan() == [("urgent", "a")]
    assert displaced(world) == []
    world.cancel(urgent, "urgent")
    assert world.plan() == [("low", "a")]


def test_nobody_goes_for_his_equal_nor_in_vain(world: World) -> None:
    world.join("a", slots=2)
    world.submit(job("x", preemptible=True, priority=3), job("y", priority=3))
    world.plan()
    world.submit(job("equal", priority=3), job("wide", priority=9, resources={"slots": 2}))
    world.submit(job("elsewhere", priority=9, requirement=("MOON",)))
    assert world.plan() == []
    assert displaced(world) == []


def test_nobody_goes_for_a_job_whose_quota_was_taken_while_it_waited(world: World) -> None:
    world.join("a")
    world.join("b", tags=("GPU",))
    world.must(SetTeam(name="web", quota={"slots": 1}))
    world.submit(job("victim", preemptible=True))
    world.plan()
    world.submit(job("urgent", priority=9), job("other", requirement=("GPU",)), team="web")
    assert world.plan() == [("other", "b")]
    world.submit(job("behind", priority=5))
    assert displaced(world) == []
    assert world.planner.wake_at_ms == world.now_ms
    assert world.plan() == []
    assert displaced(world) == ["victim"]
    assert world.plan() == [("behind", "a")]


def test_as_many_go_as_the_job_needs_on_the_worker_where_that_costs_least(world: World) -> None:
    for name in ("a", "b"):
        world.join(name, slots=4, memory_mb=8000)
    small = {"resources": {"memory_mb": 2000}, "preemptible": True}
    world.submit(*[job(f"j{n}", priority=n // 4, **small) for n in range(8)])
    assert len(world.plan()) == 8
    world.submit(job("urgent", priority=9, resources={"memory_mb": 4000}))
    world.plan()
    gone = displaced(world)
    assert len(gone) == 2
    assert next(name for name, _ in world.plan()) == "urgent"
