"""Calls with `setup` or `keep_warm` prefer a worker that has an idle process for them."""

from __future__ import annotations

from tests.sched.world import World
from titan.api.runs import SubmitRun
from titan.sched.lookahead import foresee
from titan.spec.model import Call, JobSpec

KEEP_MS = 60_000


def test_a_call_goes_to_an_idle_process_until_that_has_expired() -> None:
    world = World()

    def place() -> tuple[str, str]:
        call = Call("m", "embed", keep_warm_ms=KEEP_MS)
        run = world.submit(JobSpec(id="embed", call=call))
        ((_, worker),) = world.plan()
        return run, worker

    world.join("w2", slots=4)
    first, _ = place()
    world.end(first, "embed")
    world.join("w1", slots=4)  # wins ties
    second, worker = place()
    assert worker == "w2"
    third, worker = place()
    assert worker == "w1"  # the process on w2 is busy, so the load decides
    world.end(second, "embed")
    world.sleep(KEEP_MS + 1)
    world.end(third, "embed")
    assert [place()[1] for _ in range(3)] == ["w1", "w2", "w1"]


def test_a_submission_leaves_the_place_of_such_a_call_to_the_planner() -> None:
    world = World()
    world.join("w2")
    jobs = (JobSpec(id="embed", call=Call("m", "embed", keep_warm_ms=KEEP_MS)),)
    first = world.submit(*jobs)
    world.plan()
    world.end(first, "embed")
    world.join("w1")  # wins ties
    submission = SubmitRun(run="r-second", name="pipe", jobs=jobs)
    world.commit(foresee(world.state, world.planner, submission), before=[submission])
    world.plan()
    assert world.live("r-second", "embed").worker == "w2"
