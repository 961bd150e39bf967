"""Within a run and a priority, the longest remaining path goes first."""

from __future__ import annotations

import heapq
import json

import pytest

from tests.sched.world import World, job
from titan import limits
from titan.api.jobs import FinishAttempt
from titan.api.runs import AddJobs, SubmitRun
from titan.sched.lookahead import foresee
from titan.spec.model import Call, JobSpec

# `head` is short, and only what follows it makes it urgent.
GRAPH = (job("a"), job("b"), job("head"), job("tail", "head"))
SECONDS = {"a": 2, "b": 3, "head": 1, "tail": 5}


@pytest.fixture
def world():
    made = World()
    made.join("w1")
    return made


def play(world, run, seconds_of, *, at_start=lambda attempt: None):
    """Run everything in simulated time; returns the jobs of `run` in the order of their starts."""
    order, ends = [], []
    for _ in range(10_000):
        if world.state.runs[run].ended_ms:
            return order
        for proposal in (proposals := world.propose()):
            order += [proposal.job] * (proposal.run == run)
        for outcome in world.commit(proposals):
            attempt = world.state.attempts[outcome.value]
            took_ms = int(1000 * seconds_of(world.job(attempt.run, attempt.job)))
            heapq.heappush(ends, (world.now_ms + took_ms, attempt.id, took_ms))
            at_start(attempt)
        if ends and not world.planner.is_behind:
            world.now_ms, attempt, took_ms = heapq.heappop(ends)
            world.finish(attempt, us=took_ms * 1000)
        for _ in range(5):
            world.sleep(0)
    raise AssertionError(f"the run does not end: {order}")


def run_once(world, jobs=GRAPH, seconds=SECONDS, **fields):
    return play(world, world.submit(*jobs, **fields), lambda one: seconds.get(one.id, 1))


def test_the_first_run_keeps_its_order_and_the_second_follows_the_critical_path(world):
    assert run_once(world) == ["a", "b", "head", "tail"]
    assert run_once(world) == ["head", "tail", "b", "a"]
    assert run_once(world, name="another") == ["a", "b", "head", "tail"]


def test_transient_results_are_consumed_before_more_are_made(world):
    def graph(**fields):
        makers = [job(f"m{n}", **fields) for n in range(4)]
        middle = [job(f"t{n}", f"m{n}", **fields) for n in range(4)]
        return (*makers, *middle, job("even", "t0", "t2"), job("odd", "t1", "t3"))

    assert " ".join(run_once(world, graph(), name="stored")) == "m0 m1 m2 m3 t0 t1 t2 t3 even odd"
    order = run_once(world, graph(transient=True), name="transient")
    assert " ".join(order) == "m0 m2 t0 t2 even m1 m3 t1 t3 odd"


def test_a_new_leader_knows_the_durations(world):
    run_once(world)
    world.planner = world.rebuilt()
    assert run_once(world) == ["head", "tail", "b", "a"]


def test_a_priority_goes_before_the_critical_path(world):
    run_once(world)
    assert run_once(world, (job("a", priority=2), *GRAPH[1:]))[0] == "a"


def test_runs_of_one_pipeline_keep_their_order(world):
    run_once(world)
    first, second = world.submit(*GRAPH), world.submit(*GRAPH)
    play(world, first, lambda one: SECONDS[one.id])
    assert world.state.runs[second].counts == {"PENDING": 4}


def test_the_current_graph_decides_and_new_jobs_are_like_their_siblings(world):
    run_once(world, (job("x"), job("fit-1"), job("y")), {"fit-1": 9, "y": 2})
    changed = (job("y"), job("x"), job("fit-2", "x"))
    assert run_once(world, changed) == ["x", "fit-2", "y"]


def test_very_short_jobs_are_not_reordered_by_noise(world):
    jobs = [job(f"j{n}") for n in range(30)]
    seconds = {f"j{n}": 0.001 * (n % 9 + 1) for n in range(30)}
    run_once(world, jobs, seconds)
    assert run_once(world, jobs, seconds) == list(seconds)


def test_instances_are_known_by_their_items_and_count_for_their_parent(world):
    def order_for(items):
        each = job("each", "split", foreach_items=json.dumps(items).encode())
        run = world.submit(job("other"), job("split"), each)
        return play(world, run, lambda one: 9 if b"big" in one.spec else 1 + (one.id == "other"))

    order_for(["big", "x", "y"])
    assert order_for(["x", "y", "big"])[:2] == ["split", "each.2"]


def test_calls_are_known_by_their_arguments(world):
    def order_for(*arguments):
        calls = [Call(module="m", name="f", args=one) for one in arguments]
        jobs = [JobSpec(id=f"f-{n}", call=call) for n, call in enumerate(calls)]
        return play(world, world.submit(*jobs), lambda one: 9 if b"big" in one.spec else 1)

    order_for(b"big", b"x", b"y")
    assert order_for(b"x", b"y", b"big")[0] == "f-2"


def test_jobs_that_a_task_adds_count_for_it(world):
    def add_children(attempt):
        if attempt.job == "plan":
            more = AddJobs(run=attempt.run, jobs=(job("quick"), job("slow")))
            world.apply_entry(more, by=attempt.id)

    seconds = {"other": 3, "plan": 1, "quick": 1, "slow": 9}
    for _ in range(2):
        run = world.submit(job("other"), job("plan"))
        order = play(world, run, lambda one: seconds[one.id], at_start=add_children)
    assert order[:2] == ["plan", "slow"]


@pytest.mark.parametrize(("awaited_max", "first"), [(100, "head"), (2, "a")])
def test_a_large_run_is_ranked_in_slices(world, monkeypatch, awaited_max, first):
    run_once(world)
    monkeypatch.setattr(limits, "PATH_STEPS_PER_PLAN_MAX", 3)
    monkeypatch.setattr(limits, "PATH_AWAITED_JOBS_MAX", awaited_max)
    world.propose()
    order = run_once(world)
    assert order[0] == first
    assert order.index("tail") < order.index("b")


def test_small_runs_after_a_large_one_read_it_once(world, monkeypatch):
    run_once(world, [job(f"j{n}") for n in range(100)])
    monkeypatch.setattr(limits, "PATH_STEPS_PER_PLAN_MAX", 100)
    world.propose()
    for _ in range(10):
        world.submit(*GRAPH)
    for _ in range(6):
        world.plan()
    assert not world.planner.is_behind


def test_lookahead_does_not_take_the_slots_of_the_critical_path(world):
    fork = (job("root"), job("a", "root"), job("b", "root"))
    run_once(world)
    run_once(world, fork, name="fork")
    submission = SubmitRun(run="r-" + "9" * 20, name="pipe", jobs=GRAPH)
    assert foresee(world.state, world.planner, submission) == []
    run = world.submit(*fork, name="fork")
    world.plan()
    done = FinishAttempt(attempt=world.live(run, "root").id, exit_code=0)
    assert [one.job for one in foresee(world.state, world.planner, done)] == ["b"]


def test_a_job_known_to_be_long_is_not_queued_behind_short_ones(world):
    jobs = (job("long"), job("long-too"))
    run_once(world, jobs)
    for _ in range(100):
        world.learn(us=1000)
    world.submit(*jobs)
    assert len(world.plan()) == 1
