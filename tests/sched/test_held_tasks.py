"""Which records hold a task, and what the planner does with it. `tests/cluster` has real ones."""

import pytest

from tests.fsm.driver import job
from tests.sched.world import World
from titan.api.jobs import FinishAttempt
from titan.api.old_records import CURRENT_ENTRY, HELD_ENTRY, REFUSED_ENTRY
from titan.api.repairs import RepairRun
from titan.api.runs import AddJobs, CancelRun
from titan.api.steps import PLAIN_KEYS, WENT_ON, RecordStep
from titan.api.waits import ResumeJob, SuspendAttempt, Wait
from titan.api.workers import DescribeWorker
from titan.calls.pickles import dump_result
from titan.fsm.inputs.held_tasks import first_held_task
from titan.fsm.kernel.outcomes import Applied
from titan.sched.why.explain import why
from titan.sdk.task.step_effects import Effects
from titan.spec.model import Call
from titan.spec.tolerance import CALLER

PLACE = {"place /work": b"folder"}
HANDLER = PLACE | {"h s k": b""}
EFFECTS = dump_result(Effects(variable="total"))
REFUSED = PLACE | {CURRENT_ENTRY: b"", REFUSED_ENTRY: b""}
FUNCTION = {"argv": (), "call": Call("m", "f")}


def step(history=PLACE, **fields):
    return RecordStep(**{"key": "k", "name": "k", "work": "m.f", "history": history} | fields)


def join(world, name, *, reads, **fields):
    world.join(name, slots=1, **fields)
    ports = (31_000, 31_009)
    world.must(DescribeWorker(worker=name, host=name, machine=name, ports=ports, reads=reads))


def started(**fields):
    world = World()
    join(world, "new", reads=13)
    run = world.submit(job("a", **{"edition": 1, "retry_backoff_ms": 1} | fields))
    assert world.plan() == [("a", "new")]
    return world, run


def write(world, run, command):
    (outcome,) = world.apply_entry(command, by=world.live(run, "a").id)
    assert isinstance(outcome, Applied), outcome


def interrupt(world, run):
    write(world, run, SuspendAttempt(waits=(Wait(signal="go"),)))
    world.must(ResumeJob(run=run, job="a"))


@pytest.mark.parametrize(
    ("edition", "record", "is_held"),
    [
        (1, step(), False),
        (1, step(value=EFFECTS), True),
        (3, step(value=EFFECTS), True),
        (1, step(work="titan.integrations.pydantic_ai._new_run"), True),
        (1, step(work="titan.integrations.pydantic_engine._begin_run"), False),
        (3, step(PLACE | {"effects k": b"x"}), True),
        (1, step({}), True),
        (1, step(HANDLER), True),
        (3, step(HANDLER), False),
        (1, step(HANDLER | {WENT_ON: b""}), False),
        (1, step(HANDLER | {CURRENT_ENTRY: b""}), False),
        (3, step(PLACE | {CURRENT_ENTRY: b"", HELD_ENTRY: b""}), True),
        (3, step(REFUSED), True),
        (1, step(HANDLER | {PLAIN_KEYS: b"", HELD_ENTRY: b""}), False),
    ],
)
def test_the_records_decide_whether_a_task_is_held(edition, record, is_held):
    world, run = started(edition=edition)
    write(world, run, record)
    interrupt(world, run)
    assert world.plan() == ([] if is_held else [("a", "new")])


def why_waits(world, run):
    state = world.state
    return why(state, world.planner, state.runs[run], world.job(run, "a"), now_ms=state.now_ms)


@pytest.mark.parametrize(
    ("record", "suits"),
    [
        (step(REFUSED), True),
        (step(value=EFFECTS), False),
        (step(REFUSED | {HELD_ENTRY: b""}), False),
    ],
)
def test_a_held_task_blocks_nothing_and_runs_only_on_an_old_worker_that_suits(record, suits):
    world, run = started()
    write(world, run, record)
    interrupt(world, run)
    other = world.submit(job("b"))
    assert world.plan() == [("b", "new")]
    world.end(other, "b")
    world.planner = world.rebuilt()
    assert world.plan() == []
    found = why_waits(world, run)
    assert found.code == "held"
    assert f"titan cancel {run}" in found.change.text
    join(world, "old", reads=12)
    assert (why_waits(world, run).code == "held") != suits
    assert world.plan() == ([("a", "old")] if suits else [])


@pytest.mark.parametrize(("tags", "is_held"), [(("GENERAL",), False), (("X",), True)])
def test_a_task_is_not_reported_as_held_while_an_old_worker_could_run_it(tags, is_held):
    world = World()
    join(world, "new", reads=13, tags=("GENERAL", "X"))
    run = world.submit(job("a", edition=1, requirement=tags))
    assert world.plan() == [("a", "new")]
    write(world, run, step(REFUSED))
    write(world, run, SuspendAttempt(waits=(Wait(signal="go"),)))
    join(world, "old", reads=12)
    state = world.state
    assert (why_waits(world, run).code == "held") == is_held
    assert (first_held_task(state, state.runs[run]) is not None) == is_held


@pytest.mark.parametrize("record", [step(value=EFFECTS), step(REFUSED)])
@pytest.mark.parametrize("discards", [False, True])
def test_only_a_rerun_that_discards_the_records_releases_the_task(discards, record):
    world, run = started(retries=0)
    write(world, run, record)
    world.end(run, "a", exit_code=1)
    world.must(RepairRun(run=run, start_over=discards))
    assert world.plan() == ([("a", "new")] if discards else [])


def test_a_held_task_beside_a_failed_job_starts_over_when_it_is_named():
    world = World()
    join(world, "new", reads=13)
    run = world.submit(job("a", edition=1), job("b", retries=0))
    assert world.plan() == [("a", "new")]
    write(world, run, step(value=EFFECTS))
    interrupt(world, run)
    assert world.plan() == [("b", "new")]
    world.end(run, "b", exit_code=1)
    world.must(CancelRun(run=run))
    world.must(RepairRun(run=run, jobs=("a",), start_over=True))
    assert world.plan() == [("a", "new")]


@pytest.mark.parametrize("fields", [{}, FUNCTION], ids=["script", "function"])
@pytest.mark.parametrize("replays", [False, True])
def test_old_calls_hold_only_a_task_that_has_to_find_them_again(fields, replays):
    world, run = started(retries=1, **fields)
    call = job("a.f.0123456789ab", edition=1, allow_failure=CALLER, requirement=("X",), **FUNCTION)
    write(world, run, AddJobs(run=run, jobs=(call,), history={"c 0123456789ab": b"m"}))
    if replays:
        interrupt(world, run)
    else:
        world.must(FinishAttempt(attempt=world.live(run, "a").id, exit_code=1))
        world.sleep(1000)
    assert world.plan() == ([] if replays else [("a", "new")])


@pytest.mark.parametrize("has_plain_keys", [False, True])
def test_an_old_worker_gets_no_task_whose_records_it_would_not_find(has_plain_keys):
    world, run = started(edition=3)
    write(world, run, step({CURRENT_ENTRY: b""} | ({PLAIN_KEYS: b""} if has_plain_keys else {})))
    interrupt(world, run)
    world.submit(job("b", priority=9))
    assert world.plan() == [("b", "new")]
    join(world, "old", reads=12)
    assert world.plan() == ([] if has_plain_keys else [("a", "old")])


def test_a_task_says_that_it_waits_for_a_new_worker():
    world, run = started(edition=3)
    write(world, run, step({CURRENT_ENTRY: b"", PLAIN_KEYS: b""}))
    interrupt(world, run)
    ports = (31_000, 31_009)
    world.must(DescribeWorker(worker="new", host="new", machine="new", ports=ports, reads=12))
    assert world.plan() == []
    assert why_waits(world, run).code == "version"
    join(world, "upgraded", reads=13)
    assert world.plan() == [("a", "upgraded")]
