"""Tasks that wait lend their slots, get them back in turn, or leave their processes."""

import random

import pytest

from tests.fsm.invariants import validate
from tests.sched.world import World, job
from titan.api.coordination import AcquireLock, KvPut, SendSignal
from titan.api.jobs import AssignAttempt
from titan.api.runs import AddJobs, CancelRun
from titan.api.teams import SetTeam
from titan.api.waits import LendSlot, RecallSlot, ReturnSlot, SuspendAttempt, Wait
from titan.api.workers import DescribeWorker
from titan.exec.host.gpu_cards import GpuCards
from titan.exec.host.gpus import Cards
from titan.fsm.kernel.outcomes import Applied
from titan.limits import LENDERS_PER_SLOT_MAX
from titan.sched.why.explain import why
from titan.spec.messages import resource_name


class Tasks(World):
    """One run, whose tasks speak."""

    def begin(self, *jobs):
        self.run = self.submit(*jobs)
        return self.go()

    def says(self, name, command):
        (outcome,) = self.apply_entry(command, by=self.job(self.run, name).live)
        assert isinstance(outcome, Applied), outcome
        return outcome.value

    def adds(self, name, *jobs):
        self.says(name, AddJobs(run=self.run, jobs=jobs))

    def lends(self, name, *awaited):
        self.says(name, LendSlot(waits=(Wait(run=self.run, jobs=awaited) if awaited else Wait(),)))

    def go(self):
        """The jobs that go on or start now."""
        back = []
        while commands := self.planner.wakings(limit=100):
            for command in commands:
                self.must(command)
                self.planner.woken(command)
                if isinstance(command, ReturnSlot):
                    back.append(self.state.attempts[command.attempt].job)
        return back + [name for name, _ in self.plan()]

    def fail_over(self):
        self.machine.restore(list(self.machine.freeze().at_once()))
        self.planner = self.rebuilt()

    def why(self, name):
        run = self.state.runs[self.run]
        return why(self.state, self.planner, run, run.jobs[name], now_ms=self.now_ms)


@pytest.fixture
def world():
    made = Tasks()
    yield made
    validate(made.state)


def test_slots_come_back_in_the_order_of_asking_and_before_new_work(world):
    world.join("w", licences=1)
    world.begin(*(job(name, resources={"licences": 1}) for name in "abcd"))
    world.lends("a")
    assert world.go() == ["b"]
    world.lends("b")
    assert world.go() == ["c"]
    world.says("b", RecallSlot())
    world.says("a", RecallSlot())
    assert world.apply(ReturnSlot(attempt=world.job(world.run, "b").live)).code == "no_capacity"
    world.fail_over()
    assert (world.go(), world.why("b").code) == ([], "returning")
    for ending, following in ("cb", "ba", "ad"):
        world.end(world.run, ending)
        assert world.go() == [following]


def test_a_stream_of_short_jobs_does_not_keep_a_task_from_its_slots(world):
    world.join("w", slots=2)
    world.begin(job("task"))
    world.lends("task")
    world.learn(name="short")
    short = world.submit(*(job(f"j{n}") for n in range(500)), name="short")
    queued = world.go()
    world.says("task", RecallSlot())
    started = []
    for name in queued[:-1]:
        world.end(short, name, us=5_000)
        started += world.go()
    assert len(queued) > 2
    assert started[0] == "task"


def test_short_calls_of_waiting_tasks_are_queued_on_a_worker_but_the_tasks_are_not(world):
    world.join("w")
    assert world.begin(*(job(f"task-{n}") for n in range(20))) == ["task-0"]
    calls = [f"task-0.call-{n}" for n in range(30)]
    world.adds("task-0", *map(job, calls))
    world.lends("task-0", *calls)
    assert world.go() == calls[:1]
    world.end(world.run, calls[0], us=1000)
    queued = world.go()
    assert len(queued) > 10
    for name in queued:
        world.end(world.run, name, us=1000)
        queued += [one for one in world.go() if one in calls]
    assert queued == calls[1:]
    started = [one.job for one in world.state.attempts.values()]
    assert started == ["task-0", "task-1"]


@pytest.mark.parametrize(("roots", "depth", "width"), [(1000, 1, 1), (3, 5, 3), (2, 150, 1)])
@pytest.mark.slow
def test_trees_end_on_four_slots_with_few_processes(world, roots, depth, width):
    dice = random.Random(depth)
    world.join("w", slots=4)
    levels, children, most = {f"j{n}": 0 for n in range(roots)}, {}, 0
    running = world.begin(*map(job, levels))
    while running:
        name = running.pop(dice.randrange(len(running)))
        if levels[name] < depth and name not in children:
            children[name] = [f"j{len(levels) + n}" for n in range(width)]
            levels |= dict.fromkeys(children[name], levels[name] + 1)
            world.adds(name, *map(job, children[name]))
            world.lends(name, *children[name])
        else:
            world.end(world.run, name)
            if (added := world.job(world.run, name).added) is not None:
                children[added.by].remove(name)
                if not children[added.by]:
                    world.says(added.by, RecallSlot())
        if dice.random() < 0.005:
            world.fail_over()
        running += world.go()
        assert len(running) <= 4
        most = max(most, len(world.state.attempts))
    assert world.state.runs[world.run].state == "COMPLETED"
    assert most <= 4 * (depth + 1)


def test_a_worker_full_of_waiting_processes_takes_only_their_children(world):
    world.join("w")
    running = world.begin(*(job(f"j{n}", priority=9) for n in range(100)))
    while running:
        world.lends(running[0])
        running = world.go()
    assert len(world.state.attempts) == LENDERS_PER_SLOT_MAX
    assert world.why("j99").code == "lenders"
    world.adds("j0", job("child"))
    assert world.go() == ["child"]


@pytest.mark.parametrize("asked", [{"memory_mb": 600}, {"gpus": 1}])
def test_memory_and_cards_are_lent_to_children_and_not_to_strangers(world, asked):
    world.join("w", memory_mb=1000, gpus=1, gpu_milli=1000)
    world.begin(job("task", resources=asked), job("stranger", resources=asked))
    world.lends("task")
    assert world.go() == []
    assert f"whose {resource_name(next(iter(asked)))} " in world.why("stranger").text
    world.adds("task", job("child", resources=asked))
    assert world.go() == ["child"]


def test_a_task_waits_for_its_own_card_when_another_one_is_free(world):
    world.join("w", slots=4, gpus=2, gpu_milli=2000)
    task, other, child = (job(name, resources={"gpus": 1}) for name in ("task", "other", "child"))
    world.begin(task, other)
    world.adds("task", child)
    world.lends("task")
    world.go()
    world.says("task", RecallSlot())
    world.end(world.run, "other")
    assert world.go() == []
    world.end(world.run, "child")
    assert world.go() == ["task"]


def test_a_worker_gives_a_lent_card_only_to_who_may_borrow():
    cards, spec = GpuCards(Cards(), count=1), job("j", resources={"gpus": 1})
    assert cards.take(1, spec)
    cards.lend(1, is_lent=True)
    assert [cards.take(2, spec), cards.take(2, spec, borrows=True)] == [False, True]
    cards.give_back(1)
    assert not cards.take(3, spec, borrows=True)


def test_no_service_gets_a_lent_slot(world):
    world.must(DescribeWorker(worker=world.join("w"), host="h", machine="m", ports=(9000, 9009)))
    world.begin(job("task"), job("web", type="service", resources={"slots": 1}))
    world.lends("task")
    assert world.go() == []
    world.end(world.run, "task")
    assert world.go() == ["web"]


def test_no_service_gets_lent_quota(world):
    worker = world.join("w", slots=4)
    world.must(DescribeWorker(worker=worker, host="h", machine="m", ports=(9000, 9009)))
    world.must(SetTeam(name="default", quota={"slots": 1}))
    world.begin(job("task"), job("web", type="service", resources={"slots": 1}))
    world.lends("task")
    assert (world.go(), world.why("web").code) == ([], "quota")
    assert world.apply(AssignAttempt(run=world.run, job="web", worker=worker)).code == "over_limit"
    world.says("task", RecallSlot())
    assert world.go() == ["task"]
    world.lends("task")
    world.end(world.run, "task")
    assert world.go() == ["web"]


def test_a_new_leader_keeps_quota_for_the_task_that_wants_it_back(world):
    world.join("w", slots=8)
    world.must(SetTeam(name="default", quota={"slots": 2}))
    world.begin(job("task", resources={"slots": 2}), *map(job, "abc"))
    world.lends("task")
    assert world.go() == ["a", "b"]
    world.says("task", RecallSlot())
    world.fail_over()
    for ending, following in (("a", []), ("b", ["task"]), ("task", ["c"])):
        world.end(world.run, ending)
        assert world.go() == following


@pytest.mark.parametrize("has_failover", [False, True])
def test_a_task_that_lacks_quota_leaves_its_slot_to_other_teams(world, has_failover):
    world.join("w")
    world.join("x", tags=("GPU",))
    world.must(SetTeam(name="default", quota={"slots": 1}))
    world.begin(job("task"), *(job(name, requirement=("GPU",)) for name in "ab"))
    world.lends("task")
    assert world.go() == ["a"]
    world.says("task", RecallSlot())
    if has_failover:
        world.fail_over()
    other = world.submit(job("first"), job("second"), team="web")
    assert world.go() == ["first"]
    world.end(world.run, "a")
    assert world.go() == []
    world.end(other, "first")
    assert world.plan() == []
    assert world.go() == ["task"]


def test_quota_comes_back_in_the_order_of_asking_on_whichever_worker(world):
    world.join("w", slots=2)
    world.join("x", tags=("GPU",))
    world.must(SetTeam(name="default", quota={"slots": 1}))
    world.begin(job("a"), job("b", requirement=("GPU",)), job("c"), job("d"))
    for name in "abc":
        world.lends(name)
        world.go()
    for name in "abc":
        world.says(name, RecallSlot())
    for ending, following in ("da", "ab", "bc"):
        world.end(world.run, ending)
        assert world.go() == [following]


def test_a_task_that_a_later_one_has_overtaken_at_the_quota_keeps_its_slot(world):
    world.join("w")
    world.join("x", tags=("GPU",))
    world.must(SetTeam(name="default", quota={"slots": 1}))
    world.begin(job("early"), job("late", requirement=("GPU",)))
    other = world.submit(job("first"), job("second"), team="web")
    for name in ("early", "late"):
        world.lends(name)
        world.go()
    for name in ("early", "late"):
        world.says(name, RecallSlot())
    assert world.go() == ["late"]
    world.end(other, "first")
    assert world.go() == []
    world.lends("late")
    world.says("late", RecallSlot())
    assert world.go() == ["early"]


def test_why_tells_of_quota_that_is_kept_for_a_task(world):
    world.join("w", slots=8)
    world.must(SetTeam(name="default", quota={"slots": 2}))
    world.begin(job("task", resources={"slots": 2}), *map(job, "abc"))
    world.lends("task")
    world.go()
    world.says("task", RecallSlot())
    world.end(world.run, "a")
    assert (world.go(), world.why("c").code) == ([], "quota")


@pytest.mark.parametrize("has_failover", [False, True])
@pytest.mark.parametrize("kind", ["signal", "key", "job", "run", "time"])
def test_a_suspended_job_runs_again_when_its_wait_is_over(world, kind, has_failover):
    world.join("w")
    other = world.submit(job("x", requirement=("GPU",)), job("y", requirement=("GPU",)))
    world.begin(job("task", retries=0))
    wait, happen = {
        "signal": (Wait(signal="go"), lambda: world.must(SendSignal(run=world.run, name="go"))),
        "key": (Wait(key="k", version=0), lambda: world.must(KvPut(key="k", value=b"1"))),
        "job": (Wait(run=other, jobs=("x", "y")), lambda: world.cancel(other, "x")),
        "run": (Wait(run=other), lambda: world.must(CancelRun(run=other))),
        "time": (Wait(), lambda: world.sleep(3_600_000)),
    }[kind]
    assert world.says("task", SuspendAttempt(waits=(wait,), within_ms=3_600_000))
    assert (world.go(), world.why("task").code, world.state.attempts) == ([], "suspended", {})
    happen()
    if has_failover:
        world.fail_over()
    assert world.go() == ["task"]
    assert world.says("task", SuspendAttempt(waits=(wait,))) is (kind == "time")


def test_a_task_that_holds_a_lock_is_not_suspended(world):
    world.join("w")
    world.begin(job("task"))
    world.says("task", AcquireLock(name="l", claim="A", ttl_ms=5000))
    assert world.says("task", SuspendAttempt(waits=(Wait(),))) is False


def test_why_names_a_circle_through_code_graph_and_locks(world):
    world.join("w", slots=2)
    world.begin(job("a"), job("b"), job("c", "b"), job("behind", "a"))
    world.says("a", AcquireLock(name="l", claim="A", ttl_ms=5000))
    world.lends("a", "c")
    assert world.why("a").text == "it is waiting for 'c'; its slot is lent"
    world.says("b", AcquireLock(name="l", claim="B", ttl_ms=5000, wait_ms=5000))
    world.says("b", LendSlot(waits=(Wait(lock="l"),)))
    circle = (
        "deadlock: 'b' waits for lock 'l' held by 'a', which waits for 'c', which waits for 'b'"
    )
    assert world.why("a").text == world.why("behind").text == circle


def test_why_names_the_task_that_keeps_the_slot_of_its_child(world):
    world.join("w")
    world.begin(job("task"))
    world.adds("task", job("child"))
    assert world.go() == []
    assert "'task' started it and still holds a slot" in world.why("child").text
