"""A worker whose jobs could read a master's data: whose work it takes, and what it gives up."""

import pytest

from tests.sched.world import World, job
from titan.api import security as s
from titan.api.cluster import AdvanceTime
from titan.api.exec import Reconstruct
from titan.api.jobs import AssignAttempt
from titan.api.mutations import ChangeEdit, Fields, MutateRun
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.runs import AddJobs, SubmitRun
from titan.api.workers import DescribeWorker, JoinWorker, RecordLaunch, SetPool
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.rules.worker_policies import is_of_admins
from titan.limits import DAY_MS, MASTER_FOLDERS_MAX
from titan.master.access.job_identity import identity_of
from titan.master.requests.exec_relay import authorize
from titan.sched.why.explain import why
from titan.spec.scopes import read_scopes
from titan.wire.messages import Exec

RUN = "r-" + "8" * 20
TOKENS = {
    "whole": {},
    "role": {"role": "operator"},
    "scope": {"may": read_scopes(["submit:*"])},
    "namespace": {"namespaces": {"default": ""}},
}


@pytest.fixture
def world():
    """A secure cluster with external certificates, which has no issuer."""
    world = World()
    world.must(s.NoteMasterData(master="m", path=b"/data"))
    for name, role in (("ada", "admin"), ("root", "admin"), ("ann", "submitter")):
        world.must(s.SetUser(name=name, role=role))
    for name, fields in TOKENS.items():
        world.must(s.AddAccessToken(id=name, digest=b"d", owner="ada", valid_ms=DAY_MS, **fields))
    return world


def join(world, *, admins_only=True, **fields):
    offer = {"capabilities": ("GENERAL",), "slots": 4, **fields}
    world.must(JoinWorker(worker="w", incarnation=1, admins_only=admins_only, **offer))
    world.must(DescribeWorker(worker="w", host="h", machine="m", ports=(9000, 9009)))
    world.connect("w")


def submit(world, owner, *jobs, token=""):
    command = SubmitRun(run=RUN, name="p", jobs=jobs, owner=owner)
    world.apply_entry(command, token=token)
    return world.state.runs[RUN]


@pytest.mark.parametrize(
    ("owner", "token", "runs"),
    [
        ("ada", "", True),
        ("ada", "whole", True),
        ("master", "", True),
        ("cto", "admin/cto", True),
        ("ann", "", False),
        ("ann", "admin/cto", False),
        ("stranger", "", False),
        *(("ada", token, False) for token in ("role", "scope", "namespace", "revoked")),
    ],
)
def test_only_an_admin_with_all_rights_gets_the_worker(world, owner, token, runs):
    join(world)
    submit(world, owner, job("a"), token=token)
    assert world.plan() == [("a", "w")] * runs


@pytest.mark.parametrize("fields", [{}, {"type": "service"}, {"isolation": "sandbox"}])
def test_the_wait_is_explained_and_the_state_machine_refuses_too(world, fields):
    run = submit(world, "ann", job("a", **fields))
    join(world, capabilities=("GENERAL", "sandbox"))
    assert world.plan() == []
    found = why(world.state, world.planner, run, run.jobs["a"], now_ms=1000)
    assert (found.code, found.workers[0].code) == ("admins", "admins")
    assert "only for admins" in Reasons(world.state).of(run, run.jobs["a"])
    assert world.apply(AssignAttempt(run=RUN, job="a", worker="w")).code == "not_capable"


def test_what_a_submitter_adds_or_edits_in_an_admins_run_waits(world):
    submit(world, "ada", job("kept"), job("edited"))
    world.must(AddJobs(run=RUN, jobs=(job("added"),), by="ann"))
    edit = ChangeEdit(job="edited", set=Fields(env={"BASH_ENV": "mine"}))
    world.must(MutateRun(run=RUN, edits=(edit,), by="ann"))
    join(world)
    assert world.plan() == [("kept", "w")]


def test_an_admins_pipeline_is_the_work_of_whoever_starts_it(world):
    join(world)
    world.must(SavePipeline(name="p", jobs=(job("a"),), owner="ada"))
    world.must(SubmitSaved(run=RUN, name="p", owner="ann"))
    assert world.plan() == []


@pytest.mark.parametrize(("editor", "is_admin"), [("root", True), ("ann", False)])
def test_calls_and_commands_of_a_job_count_for_all_its_authors(world, editor, is_admin):
    submit(world, editor, job("a"))
    world.must(
        MutateRun(run=RUN, edits=(ChangeEdit(job="a", set=Fields(env={"A": ""})),), by="ada")
    )
    join(world, admins_only=False)
    world.plan()
    (attempt,) = world.state.attempts.values()
    world.apply_entry(SubmitRun(run="r-" + "9" * 20, name="c", jobs=(job("c"),)), by=attempt.id)
    child = world.state.runs["r-" + "9" * 20]
    assert is_of_admins(world.state, child, child.jobs["c"]) is is_admin
    asked = Exec(run=RUN, job="a", session="s", is_admin=True)
    assert authorize(world.state, asked, identity_of(world.state, attempt)).is_admin is is_admin


def test_an_admins_debug_run_of_a_submitters_job_is_not_an_admins_work(world):
    submit(world, "ann", job("a"))
    join(world, admins_only=False)
    world.plan()
    world.finish(next(iter(world.state.attempts)), us=1000)
    join(world)
    world.must(Reconstruct(run=RUN, job="a", debug_run="r-" + "9" * 20, owner="ada"))
    assert world.plan() == []


def test_queued_work_follows_the_role_of_its_author(world):
    join(world, slots=1)
    submit(world, "ann", job("a"), job("b", "a"))
    assert world.plan() == []
    world.must(s.SetUser(name="ann", role="admin"))
    assert world.plan() == [("a", "w")]
    world.finish(next(iter(world.state.attempts)), us=1000)
    world.must(s.SetUser(name="ann", role="submitter"))
    assert world.plan() == []


def test_an_expired_token_costs_the_worker_one_refusal(world):
    join(world)
    submit(world, "ada", *(job(f"j{number}") for number in range(50)), token="whole")
    world.now_ms += DAY_MS
    world.must(AdvanceTime())
    for command in world.planner.plan(now_ms=world.now_ms, limit=1):
        assert world.apply(command).code == "not_capable"
        world.planner.settled(command, accepted=False)
    assert not world.planner.plan(now_ms=world.now_ms + 60_000, limit=50)


def test_a_worker_that_joins_again_beside_a_master_keeps_only_the_attempts_of_admins(world):
    join(world, admins_only=False)
    world.submit(job("theirs"), owner="ann")
    world.submit(job("ours"), owner="ada")
    assert len(world.plan()) == 2
    join(world, holds=tuple(world.state.attempts))
    assert [one.job for one in world.state.attempts.values()] == ["ours"]
    assert world.plan() == []


def test_a_pool_of_such_workers_does_not_grow_for_others(world):
    world.must(SetPool(name="here", provider="local", workers_max=9))
    world.must(RecordLaunch(pool="here", launches=("l.1",)))
    run = submit(world, "ann", job("a"))
    join(world, launch="l.1")
    world.plan()
    (pool,) = why(world.state, world.planner, run, run.jobs["a"], now_ms=1000).pools
    assert (pool.code, "work of admins" in pool.text) == ("lacks", True)


def test_the_oldest_master_is_forgotten_first(world):
    for number in range(MASTER_FOLDERS_MAX):
        world.must(s.NoteMasterData(master=f"m{number}", path=b"/data"))
    assert list(world.state.trust.master_data) == [f"m{n}" for n in range(MASTER_FOLDERS_MAX)]
