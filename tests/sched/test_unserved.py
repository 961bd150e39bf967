"""Jobs that no worker could take, however idle all were."""

from tests.sched.world import World, job
from titan.sched.why.explain import shortage
from titan.sched.why.survey import whole
from titan.sched.why.unserved import stranded, unserved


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


def test_grouping_equal_workers_changes_no_cause() -> None:
    world = World()
    for number in range(12):
        world.join(f"w{number}", mem=10 if number < 11 else 15)
    for number in range(3):
        world.set_mode(world.join(f"large{number}", mem=20), "cordoned")
    world.submit(*(job(f"j{mem}", resources={"mem": mem}) for mem in (10, 15, 20, 30)))
    found = dict(stranded(world.state, world.planner))
    assert [ready.job for ready in found] == ["j20", "j30"]
    for ready, cause in found.items():
        assert cause == shortage(
            world.planner.queue.lane_of(ready).need, sample=whole(world.planner.fleet)
        )
