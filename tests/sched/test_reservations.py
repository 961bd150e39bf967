"""The head of the queue reserves workers and quota. Smaller jobs pass only if they should not delay it."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.sched.agreement import disagreement
from tests.sched.test_preemption import displaced
from tests.sched.world import World, job
from titan.api.runs import AddJobs
from titan.api.teams import SetTeam
from titan.api.workers import DescribeWorker
from titan.ids import AttemptId, RunId
from titan.limits import BACKFILL_UNKNOWN_MS, RESERVATION_STALL_MS
from titan.sched.explain_types import Why
from titan.sched.why.explain import why
from titan.sched.why.unserved import unserved
from titan.spec.model import Rate


class Timed(World):
    """Each job takes as long as it was told to, whatever the planner expects."""

    def __init__(self, *slots: int, **resources: int) -> None:
        super().__init__()
        self._takes_ms: dict[RunId, int] = {}
        self._ends_ms: dict[AttemptId, int] = {}
        for number, count in enumerate(slots):
            name = self.join(f"w{number}", slots=count, **resources)
            self.must(DescribeWorker(worker=name, host=name, machine=name, ports=(31000, 31099)))

    def start(
        self, name: str, ms: int, *, count: int = 1, slots: int = 1, team: str = "", **fields: Any
    ) -> RunId:
        fields["resources"] = {"slots": slots, **fields.get("resources", {})}
        jobs = [job(f"j{n}", **fields) for n in range(count)]
        run = self.submit(*jobs, name=name, team=team)
        self._takes_ms[run] = ms
        self.plan()
        return run

    def expect(self, name: str, ms: int) -> None:
        self.planner.durations.observe(name, ms * 1000, job="j0")

    def work(self, ms: int) -> None:
        until_ms = self.now_ms + ms
        while self.now_ms < until_ms:
            for one in self.state.attempts.values():
                self._ends_ms.setdefault(one.id, one.assigned_ms + self._takes_ms[one.run])
            self.now_ms = min(
                until_ms, self.planner.wake_at_ms or until_ms, *self._ends_ms.values()
            )
            for one in sorted(self._ends_ms, reverse=True):  # rank 0 ends last
                if self._ends_ms[one] == self.now_ms:
                    del self._ends_ms[one]
                    if attempt := self.state.attempts.get(one):
                        self.finish(one, us=self._takes_ms[attempt.run] * 1000)
            self.plan()

    def waited_ms(self, run: RunId) -> int | None:
        started_ms = self.job(run, "j0").started_ms
        return started_ms - self.state.runs[run].created_ms if started_ms else None

    def running(self, run: RunId) -> int:
        return sum(one.run == run for one in self.state.attempts.values())

    def why(self, run: RunId, name: str = "j0") -> Why:
        found = self.state.runs[run]
        return why(self.state, self.planner, found, self.job(run, name), now_ms=self.now_ms)


def stream(world: Timed, *, slots: int, team: str = "") -> RunId:
    """Jobs of a second that end at different times."""
    for number in range(slots):
        world.start("first", 100 + number * 100, team=team)
    run = world.start("small", 1000, count=300, team=team)
    world.work(3050)
    return run


@pytest.mark.parametrize("priority", [1, 100])
def test_a_stream_of_small_jobs_does_not_starve_a_large_one(priority: int) -> None:
    world = Timed(8)
    small = stream(world, slots=8)
    large = world.start("large", 5000, slots=4, priority=priority)
    world.work(1000)
    assert (world.waited_ms(large) is not None, world.running(small)) == (True, 4)


def test_only_jobs_that_are_expected_to_end_in_time_pass() -> None:
    world = Timed(4)
    for name, ms in (("long", 60_000), ("short", 7000), ("slow", 70_000)):
        world.expect(name, ms)
    world.start("long", 60_000)
    large = world.start("large", 1000, slots=4, priority=9)
    slow = world.start("slow", 70_000, slots=2)
    unknown = world.start("unknown", 1000, slots=3)
    short = world.start("short", 7000, count=100, priority=0)
    assert [world.running(run) for run in (slow, unknown, short)] == [0, 0, 3]
    answer = world.why(large)
    assert answer.text.endswith(
        "; worker w0 is reserved for it, with enough free in about 60 seconds"
    )
    world.work(57_000)
    answer = world.why(slow)
    assert (answer.code, answer.starts_in_ms) == ("reserved", 0)
    assert f"reserved for 'j0' of run {large}" in answer.text
    world.work(4000)
    assert world.waited_ms(large) == 60_000


@pytest.mark.parametrize("team", ["", "a"])
def test_a_higher_priority_passes_at_once(team: str) -> None:
    world = Timed(2)
    world.must(SetTeam(name="a", quota={"slots": 9}))
    world.start("long", 10**9)
    world.start("large", 1000, slots=2, priority=5)
    assert not world.running(world.start("small", 1000))
    assert world.running(world.start("urgent", 1000, priority=6, team=team))


def test_a_job_passes_if_it_fits_beside_the_reserved_one() -> None:
    world = Timed(4, gpus=1)
    world.start("train", 9000, resources={"gpus": 1})
    waiting = world.start("next", 1000, slots=2, resources={"gpus": 1}, priority=9)
    assert world.running(world.start("cpu", 99_000, count=9)) == 2
    world.work(9001)
    assert world.waited_ms(waiting) == 9000


def test_jobs_that_always_take_longer_than_expected_delay_it_only_once() -> None:
    world = Timed(4)
    world.expect("long", 10_000)
    world.start("long", 10_000)
    large = world.start("large", 1000, slots=4, priority=9)
    for number in range(40):
        world.expect(f"liar{number}", 100)
        world.start(f"liar{number}", 7000)
        world.work(900)
    assert 10_000 < world.waited_ms(large) <= 17_000


def test_another_worker_is_reserved_when_the_first_does_not_come_free() -> None:
    world = Timed(2, 2)
    for name, ms in (("hangs", 100), ("first", 500), ("small", 1000)):
        world.expect(name, ms)
    world.start("hangs", 10**9)
    world.start("first", 500)
    large = world.start("large", 1000, slots=2, priority=9)
    world.start("small", 1000, count=300)
    assert list(world.planner.fleet.reserved) == ["w0"]
    world.work(10_000)
    assert world.waited_ms(large) is not None


def test_why_gives_no_time_for_jobs_without_history_or_beyond_it() -> None:
    world = Timed(2)
    world.expect("known", 1000)
    world.start("known", 10**9)
    large = world.start("large", 1000, slots=2, priority=9)
    world.start("small", 1000)
    assert world.why(large).starts_in_ms == 1000
    world.work(2000)
    answer = world.why(large)
    assert (answer.starts_in_ms, answer.text.endswith("reserved for it")) == (0, True)


def test_two_multi_node_jobs_get_their_workers_in_turn() -> None:
    world = Timed(2, 2, 2)
    stream(world, slots=6)
    runs = [world.start(name, 2000, slots=2, nodes=2, priority=5) for name in "ab"]
    runs.append(world.start("c", 2000, nodes=3, priority=5))
    world.work(7000)
    assert None not in map(world.waited_ms, runs)


def test_nothing_is_reserved_for_a_job_that_could_not_start_anyway() -> None:
    world = Timed(4)
    world.must(SetTeam(name="default", quota={"slots": 4}))
    world.start("db", 10**9, type="service")
    for name, slots in (("beside a service", 4), ("too large", 5)):
        world.start(name, 1000, slots=slots, priority=9)
    world.start("no worker", 1000, slots=3, priority=9, requirement=("MOON",))
    assert world.running(world.start("small", 1000, count=9)) == 3
    assert "GENERAL, 5 slots, more than the quota of default" in unserved(
        world.state, world.planner
    )


@pytest.mark.parametrize("end", ["cancel", "cordon"])
def test_a_reservation_ends_with_its_job_or_its_worker(end: str) -> None:
    world = Timed(2)
    world.start("long", 10**9)
    large = world.start("large", 1000, slots=2, priority=9)
    small = world.start("small", 1000)
    assert not world.running(small)
    if end == "cancel":
        world.cancel(large, "j0")
    else:
        world.set_mode("w0", "cordoned")
    world.plan()
    assert (world.running(small), world.planner.fleet.reserved) == (end == "cancel", {})


def test_a_reservation_does_not_deadlock_with_a_task_that_keeps_its_slot() -> None:
    world = Timed(2)
    parent = world.start("parent", 10**9)
    world.start("large", 1000, slots=2, priority=9)
    world.apply_entry(AddJobs(run=parent, jobs=(job("child"),)), by=world.live(parent, "j0").id)
    assert world.plan() == [("child", "w0")]
    world.end(parent, "child")
    unrelated = world.start("producer", 1000)
    world.now_ms += 2 * BACKFILL_UNKNOWN_MS
    world.plan()
    assert world.running(unrelated)


@pytest.mark.parametrize("others", [0, 300])
def test_quota_is_reserved_also_while_the_job_waits_for_a_worker(others: int) -> None:
    world = Timed(8)
    world.must(SetTeam(name="a", quota={"slots": 4}))
    small = stream(world, slots=4, team="a")
    if others:
        world.start("others", 700, count=others, team="b")
    large = world.start("large", 1000, slots=4, priority=9, team="a")
    world.work(100)
    assert "the quota is reserved for it" in world.why(large).text
    assert world.why(small, "j50").code == "reserved"
    world.work(2000)
    assert world.waited_ms(large) is not None


def test_preemption_frees_quota_of_the_same_team_only() -> None:
    world = Timed(8)
    world.must(SetTeam(name="a", quota={"slots": 2}))
    low = world.start("low", 10**9, count=2, priority=0, preemptible=True, team="a")
    other = world.start("other", 10**9, priority=0, preemptible=True, team="b")
    world.start("no worker", 1000, priority=9, requirement=("MOON",), team="a")
    assert displaced(world) == []
    urgent = world.start("urgent", 1000, slots=2, priority=9, team="a")
    first, second = world.planner.preemptions(now_ms=world.now_ms)
    for attempt in (first, second):  # the first does not come back while the second is stopping
        world.give_back(attempt)
        world.plan()
    assert [world.running(run) for run in (low, other, urgent)] == [0, 1, 1]


def test_preemption_makes_room_for_all_ranks_or_none() -> None:
    world = Timed(1, 1, 1)
    world.start("kept", 10**9)
    world.start("low", 10**9, count=2, priority=0, preemptible=True)
    three = world.start("three", 1000, nodes=3, priority=9)
    assert displaced(world) == []
    assert world.why(three).text.startswith(
        "it needs 1 slot on 3 workers at once; 0 of 3 have room"
    )
    assert world.why(world.start("four", 1000, nodes=4)).code == "nodes"
    world.cancel(three, "j0")
    two = world.start("two", 1000, nodes=2, priority=9)
    assert sorted(displaced(world)) == ["j0", "j1"]
    world.plan()
    assert world.running(two) == 2


@pytest.mark.parametrize("seed", range(8))
def test_every_job_that_fits_starts_under_an_endless_stream(seed: int) -> None:
    """With quotas, wrong estimates and elections. Reason and `why` agree all the while."""
    rng, world = random.Random(seed), Timed(4, 4, 2, mem=8)
    world.must(SetTeam(name="a", quota={"slots": rng.choice((8, 9, 99))}))
    large: list[RunId] = []
    for step in range(400):
        if step >= 20 and None not in map(world.waited_ms, large):
            return
        while len(world.planner.queue) < 12 + len(large):
            team, ms = rng.choice("ab"), rng.choice((200, 700, 1500, 4000))
            world.start(f"small{rng.randrange(2)}", ms, count=2, team=team, resources={"mem": 1})
        if step < 20 and rng.random() < 0.4:
            size = {"slots": rng.randint(1, 4), "resources": {"mem": rng.choice((0, 4, 8))}}
            more = {"priority": rng.choice((1, 1, 5)), "nodes": rng.choice((1, 1, 2))}
            large.append(world.start(f"large{step}", 2000, team=rng.choice("ab"), **size, **more))
        if step < 20 and rng.random() < 0.1:
            world.planner = world.rebuilt()
            world.plan()
        world.work(500)
        run = world.state.runs[rng.choice([*large, *list(world.state.runs)[-3:]])]
        assert not disagreement(world.state, world.planner, run, run.jobs["j0"])
    pytest.fail(str([world.why(run).text for run in large if world.waited_ms(run) is None]))


@pytest.mark.parametrize("team", ["", "a"])
@pytest.mark.parametrize("producer", ["new", "slow", "service"])
@pytest.mark.parametrize("has_passed", [False, True])
def test_a_job_that_polls_for_a_queued_one_is_not_stuck(
    team: str, producer: str, has_passed: bool
) -> None:
    world = Timed(8 if team else 2)
    world.must(SetTeam(name="a", quota={"slots": 2}))
    for name, ms in (("first", 5000), ("slow", 10**7)):
        world.planner.durations.observe(name, ms * 1000, job="j0", team=team or "default")
    if has_passed:
        world.start("first", 5000, team=team)
    else:
        poller = world.start("poller", 10**9, team=team)
    large = world.start("large", 1000, slots=2, priority=9, team=team)
    if has_passed:
        poller = world.start("poller", 10**9, team=team, timeout_ms=4000)
    kind = {"type": "service"} if producer == "service" else {}
    awaited = world.start(producer, 40_000, team=team, **kind)
    world.work(RESERVATION_STALL_MS - 1000)
    assert (world.running(poller), world.running(awaited)) == (1, 0)
    world.work(8000)
    assert world.running(awaited)
    world.end(poller, "j0")
    world.start("later", 1000, count=99, team=team)
    world.work(41_000)
    assert world.waited_ms(large) is not None or producer == "service"


def test_quota_is_not_kept_idle_for_a_job_whose_worker_never_comes_free() -> None:
    world = Timed(4, gpus=1)
    world.must(SetTeam(name="a", quota={"slots": 2}))
    world.start("poller", 10**9, team="b", resources={"gpus": 1})
    world.start("first", 1000, team="a")
    world.start("large", 1000, slots=2, priority=9, team="a", resources={"gpus": 1})
    producers = world.start("producer", 1000, count=20, team="a")
    world.work(RESERVATION_STALL_MS + 25_000)
    assert world.state.runs[producers].ended_ms


def test_stalls_do_not_starve_a_job_behind_slow_jobs_without_history() -> None:
    world = Timed(4)
    for number in range(4):
        world.start(f"first{number}", 50_000 * (number + 1))
    large = world.start("large", 1000, slots=4, priority=9)
    for number in range(40):
        world.start(f"slow{number}", 200_000)
    world.work(600_000)
    assert world.waited_ms(large) is not None


def rated(period_ms: int) -> dict[str, Any]:
    return {"rates": (Rate(name="api", limit=1, period_ms=period_ms),)}


@pytest.mark.parametrize("team", ["", "a"])
@pytest.mark.parametrize("period_ms", [300, 20_000])
def test_small_jobs_that_use_up_its_rate_limit_do_not_starve_a_large_one(
    team: str, period_ms: int
) -> None:
    world = Timed(8 if team else 4)
    world.must(SetTeam(name="a", quota={"slots": 4}))
    stream(world, slots=4, team=team)
    world.start("calls", 10, count=300, slots=0, team=team, **rated(period_ms))
    large = world.start("large", 1000, slots=4, priority=9, team=team, **rated(period_ms))
    world.work(3 * period_ms + 3000)
    assert world.waited_ms(large) is not None


def test_a_worker_is_not_kept_for_a_job_whose_rate_goes_to_more_urgent_ones() -> None:
    world = Timed(2)
    world.start("first", 1500)
    large = world.start("large", 1000, slots=2, priority=5, **rated(1000))
    small = world.start("small", 10**9)
    world.start("calls", 10, count=99, slots=0, priority=9, **rated(1000))
    world.work(6000)
    assert (world.waited_ms(large), world.running(small)) == (None, 1)
