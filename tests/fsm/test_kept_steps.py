"""Repairs that keep steps, and the counts of the steps that a change repeats."""

from __future__ import annotations

import pytest

from tests.fsm.driver import job
from tests.fsm.test_cleanups import SUSPEND, USE, renting
from tests.fsm.test_repairs import NEW, OLD, plan, save
from titan.api.calls import GetEarlierCalls
from titan.api.jobs import FinishAttempt, ReleaseAttempt
from titan.api.mutations import ChangeEdit, Fields, MutateRun, Rerun, RerunFailed, UseCode
from titan.api.pipelines import SubmitSaved
from titan.api.repairs import RepairRun
from titan.api.runs import AddJobs, CancelJob, RetryJob
from titan.api.secrets import KeepSecret
from titan.api.steps import WENT_ON, CountSteps, RecordStep
from titan.errors import Conflict
from titan.fsm.graph.subrun_links import subrun_of
from titan.fsm.queries.views import read
from titan.master.dispatch.orders import run_message
from titan.spec.model import Call, JobSpec
from titan.spec.tolerance import CALLER

RUN = "r-" + "1" * 20
JOBS = job("first"), job("a", "first", retries=0, secrets={"T": "${{ secrets.T }}"})
NEW_SECRET = KeepSecret(name="T", sealed=b"x", key="k")


@pytest.fixture
def attempt(machine):
    """Job `a` has recorded a step, and so has its completed parent."""
    machine.join(slots=4)
    machine.do(NEW_SECRET)
    save(machine, *JOBS)
    machine.do(SubmitSaved(run=RUN, name="etl"))
    machine.do(FinishAttempt(attempt=renting(machine, RUN, "first"), exit_code=0))
    return renting(machine, RUN)


def next_attempt(machine):
    """Return its ID, its code and the number of steps that it inherits."""
    machine.wait(1)
    if machine.job(RUN, "first").state == "PENDING":
        machine.run_job(RUN, "first")
    attempt = machine.assign(RUN, "a")
    bundle = run_message(machine.state, machine.state.attempts[attempt], epoch=1).bundle
    steps = machine.state.steps.get(RUN, {}).get("a")
    return attempt, bundle, len(steps.made) if steps else 0


@pytest.mark.parametrize(
    ("edits", "counts"),
    [
        ((RerunFailed(),), (0, 0, 1)),
        ((RerunFailed(), UseCode(bundle=NEW)), (0, 0, 1)),
        ((Rerun(job="a"), ChangeEdit(job="a", set=Fields(priority=3))), (0, 0, 1)),
    ],
)
def test_the_count_of_an_edit_is_what_the_next_attempt_finds(machine, attempt, edits, counts):
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    assert read(machine.state, CountSteps(run=RUN, edits=edits)) == counts
    machine.do(MutateRun(run=RUN, edits=edits))
    assert next_attempt(machine)[2] == counts[2]


def test_a_retry_and_an_edit_of_a_suspended_task_are_counted(machine, attempt):
    machine.do(SUSPEND, attempt=attempt)
    edit = ChangeEdit(job="a", set=Fields(env={"A": "1"}))
    with pytest.raises(Conflict, match=r"job 'a'.*--start-over.*--keep-steps"):
        read(machine.state, CountSteps(run=RUN, edits=(edit,)))
    assert read(machine.state, CountSteps(run=RUN, retry="first")) == (2, 0, 0)


@pytest.mark.parametrize("state", ["failed", "suspended", "running"])
def test_an_ancestor_of_unfinished_steps_is_rerun_only_to_start_over(machine, attempt, state):
    if state == "failed":
        machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    elif state == "suspended":
        machine.do(SUSPEND, attempt=attempt)
    edits, selection = (Rerun(job="first"),), {"runs": (RUN,), "jobs": ("first",)}
    for command in (
        MutateRun(run=RUN, edits=edits),
        RetryJob(run=RUN, job="first"),
        RepairRun(run=RUN, jobs=("first",)),
    ):
        assert machine.refuse(command) == "not_ready"
    with pytest.raises(Conflict, match=r"job 'a'.*--start-over"):
        read(machine.state, CountSteps(run=RUN, edits=edits))
    assert "--start-over" in plan(machine, **selection).refused[0].why
    assert plan(machine, **selection, start_over=True).runs[0].repeated_steps == 2
    machine.do(RepairRun(run=RUN, jobs=("first",), start_over=True))
    machine.run_job(RUN, "first")
    machine.do(MutateRun(run=RUN, edits=edits))  # It has been told already.
    machine.wait(100_000)
    assert next_attempt(machine)[2] == 0


def test_a_changed_ancestor_repeats_no_step_unasked(machine, attempt):
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    save(machine, job("first", env={"A": "1"}), JOBS[1])
    assert machine.refuse(RepairRun(run=RUN, version=2)) == "not_ready"
    machine.do(RepairRun(run=RUN, version=2, start_over=True))


@pytest.mark.parametrize("why", ["completed", "asks"])
def test_a_job_that_has_completed_or_asks_itself_lets_its_ancestor_rerun(machine, attempt, why):
    if why == "completed":
        machine.do(FinishAttempt(attempt=attempt, exit_code=0))
    machine.do(MutateRun(run=RUN, edits=(Rerun(job="first"),)), attempt=attempt * (why == "asks"))
    assert next_attempt(machine)[2] == 0


def test_the_steps_of_completed_calls_are_counted(machine, attempt):
    call = JobSpec(id="a.f", call=Call("m", "f"), allow_failure=CALLER)
    machine.do(AddJobs(run=RUN, jobs=(call,)), attempt=attempt)
    machine.do(FinishAttempt(attempt=renting(machine, RUN, "a.f"), exit_code=0))
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    machine.do(NEW_SECRET)
    assert read(machine.state, CountSteps(run=RUN, retry="a")) == (0, 0, 1)
    save(machine, *JOBS, bundle=NEW)
    for options, counts in ({}, (0, 1)), ({"start_over": True}, (3, 0)):
        [planned] = plan(machine, runs=(RUN,), latest=True, **options).runs
        assert (planned.repeated_steps, planned.kept_steps) == counts


@pytest.mark.parametrize(("start_over", "kept"), [(False, 1), (True, 0)])
def test_a_new_version_keeps_the_steps_unless_it_starts_over(machine, attempt, start_over, kept):
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    save(machine, *JOBS, bundle=NEW)
    machine.do(RepairRun(run=RUN, version=2, start_over=start_over))
    assert (machine.job(RUN, "first").state == "COMPLETED") == bool(kept)
    assert next_attempt(machine)[1:] == (NEW, kept)


def test_a_rerun_task_keeps_the_calls_that_have_steps(machine):
    machine.join(slots=4)
    run = machine.submit([job("a", retries=0)], bundle=OLD)
    attempt = machine.assign(run, "a")
    call = JobSpec(id="a.f", call=Call("m", "f"), allow_failure=CALLER, retries=0)
    machine.do(AddJobs(run=run, jobs=(call,)), attempt=attempt)
    machine.do(FinishAttempt(attempt=renting(machine, run, "a.f"), exit_code=1))
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    machine.do(MutateRun(run=run, edits=(RerunFailed(), UseCode(bundle=NEW))))
    machine.wait(1)
    machine.do(AddJobs(run=run, jobs=(call,)), attempt=machine.assign(run, "a"))
    machine.assign(run, "a.f")
    assert machine.run(run).inputs.progress["a"].first_attempt <= 1
    assert len(machine.state.steps[run]["a.f"].made) == 1


def test_a_filter_selects_suspended_tasks_until_they_have_the_code(machine, attempt):
    machine.do(SUSPEND, attempt=attempt)
    save(machine, *JOBS, bundle=NEW)
    assert machine.refuse(RepairRun(run=RUN, version=2, start_over=True)) == "not_over"
    selection = {"pipeline": "etl", "latest": True}
    assert [(one.jobs, one.kept_steps) for one in plan(machine, **selection).runs] == [(["a"], 1)]
    machine.do(RepairRun(run=RUN, version=2))
    again = plan(machine, **selection)
    assert again.runs == again.refused == []
    machine.do(ReleaseAttempt(attempt=next_attempt(machine)[0], cause="retracted"))
    assert next_attempt(machine)[1:] == (NEW, 1)


@pytest.mark.parametrize("then", ["fails", "suspends", "records a step"])
def test_a_task_goes_back_until_its_new_code_has_recorded_a_step(machine, attempt, then):
    machine.do(SUSPEND, attempt=attempt)
    machine.do(RepairRun(run=RUN, code=UseCode(bundle=NEW), keep_steps=True))
    attempt, *_ = next_attempt(machine)
    if then == "records a step":
        machine.do(USE, attempt=attempt)
    if then == "fails":
        machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    else:
        machine.do(SUSPEND, attempt=attempt)
    if then == "records a step":
        assert machine.refuse(RepairRun(run=RUN, old_code=True)) == "not_ready"
    else:
        machine.do(RepairRun(run=RUN, old_code=True))
        assert next_attempt(machine)[1:] == (OLD, 1)


def test_a_waiting_task_with_only_a_recorded_error_takes_it_to_its_new_code(machine):
    run = machine.submit([job("a", retries=1)], bundle=OLD)
    attempt = machine.assign(run, "a")
    machine.do(RecordStep(key="", name="", work="", history={WENT_ON: b""}), attempt=attempt)
    machine.do(FinishAttempt(attempt=attempt, exit_code=137))
    machine.do(RepairRun(run=run, code=UseCode(bundle=NEW), keep_steps=True))
    machine.wait(100_000)
    attempt = machine.assign(run, "a")
    assert run_message(machine.state, machine.state.attempts[attempt], epoch=1).bundle == NEW
    assert WENT_ON in machine.run(run).inputs.progress["a"].history


def test_keeping_the_steps_of_a_completed_job_is_refused(machine, attempt):
    machine.do(FinishAttempt(attempt=attempt, exit_code=0))
    assert machine.refuse(RepairRun(run=RUN, jobs=("a",), keep_steps=True)) == "invalid"
    machine.do(RepairRun(run=RUN, jobs=("a",)))


def parent_with_call(machine):
    machine.join(slots=4)
    run = machine.submit([job("a", retries=1)])
    attempt = machine.assign(run, "a")
    call = JobSpec(id="a.f", call=Call("m", "f"), allow_failure=CALLER, retries=0)
    machine.do(AddJobs(run=run, jobs=(call,)), attempt=attempt)
    return run, attempt


def next_calls(machine, run):
    machine.wait(100_000)
    machine.assign(run, "a")
    machine.machine.restore(list(machine.machine.freeze()))
    return read(machine.state, GetEarlierCalls(run=run, job="a"))


@pytest.mark.parametrize("how", ["fails", "suspends", "completes", "starts over"])
def test_a_task_replays_once_its_call_has_a_step(machine, how):
    run, attempt = parent_with_call(machine)
    call = renting(machine, run, "a.f")
    if how == "suspends":
        machine.do(SUSPEND, attempt=call)
    else:
        machine.do(FinishAttempt(attempt=call, exit_code=int(how != "completes")))
    machine.wait(1)
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    if how == "starts over":
        machine.do(CancelJob(run=run, job="a"))
        machine.do(RepairRun(run=run, jobs=("a",), start_over=True))
    assert (next_calls(machine, run).first_attempt == 1) == (how != "starts over")


def test_a_step_of_a_call_that_is_being_replaced_stops_its_task(machine):
    run, attempt = parent_with_call(machine)
    call = machine.assign(run, "a.f")
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    assert next_calls(machine, run).first_attempt == 2
    machine.do(USE, attempt=call)
    assert read(machine.state, GetEarlierCalls(run=run, job="a")).history["late step"] == b"a.f"


def test_a_call_is_not_rerun_before_the_steps_of_a_later_call(machine):
    run, attempt = parent_with_call(machine)
    machine.run_job(run, "a.f")
    machine.wait(1)
    later = JobSpec(id="a.g", call=Call("m", "g"), allow_failure=CALLER, retries=0)
    machine.do(AddJobs(run=run, jobs=(later,)), attempt=attempt)
    machine.do(FinishAttempt(attempt=renting(machine, run, "a.g"), exit_code=1))
    machine.do(CancelJob(run=run, job="a"))
    machine.wait(1)
    assert "--from a --start-over" in plan(machine, runs=(run,), jobs=("a.f",)).refused[0].why
    machine.do(RepairRun(run=run, jobs=("a",), start_over=True))


def test_a_failed_sub_run_with_steps_is_replaced_only_to_start_over(machine):
    machine.join(slots=4)
    save(machine, job("a", retries=0))
    child = JobSpec(id="child", type="pipeline", pipeline="etl", depends_on=("first",))
    run = machine.submit([job("first"), child])
    machine.run_job(run, "first")
    machine.wait(1)
    below = subrun_of(machine.run(run), machine.job(run, "child"))
    machine.do(FinishAttempt(attempt=renting(machine, below), exit_code=1))
    machine.wait(1)
    for command in (
        MutateRun(run=run, edits=(RerunFailed(),)),
        MutateRun(run=run, edits=(Rerun(job="first"),)),
        RetryJob(run=run, job="child"),
        RepairRun(run=run),
    ):
        assert machine.refuse(command) == "not_ready"
    assert f"titan rerun {below}" in plan(machine, runs=(run,)).refused[0].why
    assert plan(machine, runs=(run,), start_over=True).runs[0].repeated_steps == 1
    machine.do(RepairRun(run=below))
    machine.run_job(below, "a")
    machine.wait(1)
    machine.do(RepairRun(run=run))
    machine.wait(1)
    assert (machine.run(run).state, machine.job(run, "child").attempts) == ("COMPLETED", 1)
