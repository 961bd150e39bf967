"""Jobs that no worker could take, however idle all were."""

from tests.sched.world import World, job
from titan.sched.why.unserved import unserved


def test_only_what_no_worker_offers_needs_people() -> None:
    world = World()
    world.join("w1", slots=1, gpus=1)
    world.submit(
        job("gpu", requirement=("GPU",)),
        job("large", resources={"gpus": 2}),
        job("wide", resources={"slots": 3}),
    )
    world.plan()
    assert list(unserved(world.state, world.planner)) == [
        "GPU",
        "GENERAL, 2 gpus",
        "GENERAL, 3 slots",
    ]
    world.set_mode("w1", "cordoned")
    world.submit(job("later"))
    assert unserved(world.state, world.planner)["GENERAL"].job == "later"
