"""Workers that are limited to namespaces or require isolation."""

import random

import pytest

from tests.sched.test_depths import queues_of
from tests.sched.world import World, job
from titan.api.jobs import AssignAttempt
from titan.api.workers import JoinWorker
from titan.errors import AccessDenied, UserError
from titan.sched.why.explain import why
from titan.sched.why.unserved import unserved
from titan.spec.worker_policy import worker_policy


def join(world, name, *namespaces, isolated=False, slots=1):
    policy = worker_policy(namespaces, requires_isolation=isolated)
    tags = ("GENERAL", "sandbox")
    world.must(
        JoinWorker(worker=name, incarnation=1, capabilities=tags, slots=slots, policy=policy)
    )
    world.connect(name)


@pytest.mark.parametrize(
    ("team", "fields", "code"),
    [
        ("b", {"isolation": "sandbox"}, "namespace"),
        ("a", {}, "isolation"),
        ("a", {"requirement": ("sandbox",), "env": {"isolation": "sandbox"}}, "isolation"),
    ],
)
def test_an_excluded_job_is_explained_and_blocks_no_other(team, fields, code):
    world = World()
    run = world.submit(job("excluded", **fields), team=team)
    world.submit(job("fits", isolation="sandbox"), team="a")
    assert world.plan() == []
    join(world, "w", "a", isolated=True, slots=2)
    assert world.plan() == [("fits", "w")]
    state = world.state
    found = why(state, world.planner, state.runs[run], world.job(run, "excluded"), now_ms=1000)
    assert (found.code, found.workers[0].code, found.change.proven) == (code, code, True)
    assert [one.job for one in unserved(world.state, world.planner).values()] == ["excluded"]
    assert world.apply(AssignAttempt(run=run, job="excluded", worker="w")).code == "not_capable"


@pytest.mark.parametrize("seed", range(10))
def test_exactly_the_accepted_jobs_run_in_any_order_of_arrival(seed):
    dice, world, workers, jobs = random.Random(seed), World(), {}, {}

    def accepts(worker, name):
        return workers[worker][0] == jobs[name][0] and workers[worker][1] <= jobs[name][1]

    placed = []
    for step in range(80):
        team, isolated = dice.choice("abc"), dice.random() < 0.5
        if step < 40 and dice.random() < 0.15:
            workers[f"w{step}"] = team, isolated
            join(world, f"w{step}", team, isolated=isolated)
        elif step < 40:
            jobs[f"j{step}"] = team, isolated
            world.submit(job(f"j{step}", isolation="sandbox" if isolated else "process"), team=team)
        if dice.random() < 0.1:
            world.planner = world.rebuilt()
        placed += world.plan()
        for attempt in list(world.state.attempts):
            world.finish(attempt, us=1000)
    assert all(accepts(worker, name) for name, worker in placed)
    assert set(dict(placed)) == {name for name in jobs if any(accepts(w, name) for w in workers)}


def test_options_only_narrow_the_policy_of_the_join_token():
    bound = worker_policy(["a, b"], requires_isolation=True)
    assert str(bound.narrowed(worker_policy("b", requires_isolation=False))) == "isolated jobs of b"
    with pytest.raises(AccessDenied, match="not of c"):
        bound.narrowed(worker_policy("c", requires_isolation=False))
    with pytest.raises(UserError):
        worker_policy([""], requires_isolation=False)  # an unset variable must not mean "all"


def test_queues_name_only_the_requirements_of_the_namespace():
    world = World()

    def seen(namespace):
        world.plan()
        found = queues_of(world, namespace=namespace)
        return [one.requirement for one in found.requirements], found.others

    world.submit(job("x", requirement=("PRIVATE",)), team="b")
    assert (seen("a"), seen("b")) == (([], 1), ([("PRIVATE",)], 0))
    world.submit(job("y"), team="a")
    assert (seen("a"), seen("default")) == (([("GENERAL",)], 1), ([], 2))
