"""What becomes of a task when one of its calls is rerun or cancelled."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.fsm.driver import MachineDriver, job
from titan.api.calls import EarlierCalls, GetEarlierCalls
from titan.api.jobs import FinishAttempt
from titan.api.mutations import MutateRun, Rerun, RerunFailed, Skip, UseCode
from titan.api.repairs import PlanRepair, Repair, RepairRun
from titan.api.runs import AddJobs, CancelJob, CancelRun, RetryJob
from titan.api.steps import CLEANUP_AFTER_STEPS, RecordStep
from titan.fsm.inputs.progress import keep_calls
from titan.fsm.queries.views import read
from titan.fsm.results.callers import why_used
from titan.spec.call_marks import BY_VALUE
from titan.spec.model import Call, JobSpec
from titan.spec.tolerance import ANY, CALLER


def adds(machine: MachineDriver, run, caller: str, name: str, *, allow_failure: str = CALLER):
    """Starts the caller, which makes a call. Returns a function that ends the caller."""
    attempt = machine.assign(run, caller)
    spec = JobSpec(id=name, call=Call("m", "f"), allow_failure=allow_failure, retries=0)
    machine.do(AddJobs(run=run, jobs=(spec,)), attempt=attempt)

    def end(code: int = 0) -> None:
        machine.wait(5)
        machine.do(FinishAttempt(attempt=attempt, exit_code=code))
        machine.wait(5)

    return end


def records_a_step(machine: MachineDriver, run, task: str) -> None:
    attempt = machine.state.runs[run].jobs[task].live
    machine.do(RecordStep(key="k", name="k", work="m.f", value=b"\x01"), attempt=attempt)
    machine.wait(5)


def rerun(run, *names: str) -> MutateRun:
    return MutateRun(run=run, edits=tuple(Rerun(job=name) for name in names))


@pytest.mark.parametrize(("allowed", "code"), [(CALLER, 0), ("", 0), (ANY, 1)])
def test_a_call_is_not_rerun_without_the_tasks_that_had_its_result(machine, allowed, code):
    run = machine.submit([job("top")])
    end_top = adds(machine, run, "top", "middle")
    end_middle = adds(machine, run, "middle", "leaf", allow_failure=allowed)
    machine.run_job(run, "leaf", code)
    end_middle()
    assert machine.refuse(rerun(run, "middle")) == "not_ready"  # its caller is running
    end_top()
    for command in (
        rerun(run, "leaf"),
        rerun(run, "leaf", "middle"),
        RepairRun(run=run, jobs=("leaf",)),
        RetryJob(run=run, job="middle"),
    ):
        assert machine.refuse(command) == "not_ready"
    machine.do(rerun(run, "leaf", "middle", "top"))


def test_a_call_is_rerun_alone_if_its_result_is_in_no_other(machine):
    run = machine.submit([job("failed", retries=0), job("early")])
    end = adds(machine, run, "failed", "first")
    records_a_step(machine, run, "failed")
    machine.run_job(run, "first")
    end(1)
    adds(machine, run, "early", "second", allow_failure="")()
    machine.run_job(run, "second")
    machine.do(rerun(run, "first", "second"))


@pytest.mark.parametrize(("allowed", "state"), [(CALLER, "COMPLETED"), ("", "CANCELLED")])
def test_a_task_may_go_on_without_a_cancelled_future(machine, allowed, state):
    run = machine.submit([job("top")])
    end = adds(machine, run, "top", "middle", allow_failure=allowed)
    adds(machine, run, "middle", "leaf", allow_failure="")
    machine.do(CancelJob(run=run, job="middle"))
    end()
    assert machine.states(run) == {"top": "COMPLETED", "middle": "CANCELLED", "leaf": "CANCELLED"}
    assert machine.run_view(run).state == state
    if allowed:
        assert machine.refuse(MutateRun(run=run, edits=(RerunFailed(),))) == "nothing_failed"
        assert machine.refuse(rerun(run, "leaf")) == "not_ready"


def test_a_run_is_cancelled_with_the_task_that_waits_for_a_future(machine):
    run = machine.submit([job("top")])
    adds(machine, run, "top", "leaf")
    machine.do(CancelRun(run=run))
    assert machine.run_view(run).state == "CANCELLED"
    machine.do(MutateRun(run=run, edits=(RerunFailed(),)))


def test_a_failed_call_is_not_rerun_without_the_task_that_caught_its_error(machine):
    run = machine.submit([job("top")])
    end = adds(machine, run, "top", "leaf", allow_failure="")
    machine.run_job(run, "leaf", 1)
    end()
    assert machine.states(run) == {"top": "COMPLETED", "leaf": "FAILED"}
    for command in (
        rerun(run, "leaf"),
        RepairRun(run=run, jobs=("leaf",)),
        RepairRun(run=run),
        RetryJob(run=run, job="leaf"),
        MutateRun(run=run, edits=(RerunFailed(),)),
    ):
        assert machine.refuse(command) == "not_ready"
    machine.do(rerun(run, "top"))
    end = adds(machine, run, "top", "leaf", allow_failure="")
    machine.run_job(run, "leaf")
    end()
    assert machine.run_view(run).state == "COMPLETED"


def test_a_call_that_failed_after_its_task_had_ended_is_rerun_alone(machine):
    run = machine.submit([job("top")])
    adds(machine, run, "top", "leaf", allow_failure="")()
    machine.run_job(run, "leaf", 1)
    machine.do(RetryJob(run=run, job="leaf"))


def test_a_failed_call_that_its_task_no_longer_makes_is_rerun_alone(machine):
    run = machine.submit([job("top")])
    end = adds(machine, run, "top", "leaf", allow_failure="")
    machine.run_job(run, "leaf", 1)
    end()
    machine.do(rerun(run, "top"))
    machine.run_job(run, "top")
    machine.do(RetryJob(run=run, job="leaf"))


def earlier(machine: MachineDriver, run) -> EarlierCalls:
    return read(machine.state, GetEarlierCalls(run=run, job="top"))


@pytest.mark.parametrize(
    ("has_steps", "follows_failure", "code", "first_attempt", "runs_again"),
    [
        *((False, False, 1, 2, True), (False, True, 137, 2, True)),
        *((True, False, 1, 1, True), (True, False, 137, 1, True)),
        *((True, True, 1, 1, False), (True, True, 137, 1, False)),
    ],
)
def test_a_task_starts_over_unless_it_has_steps(
    machine, *, has_steps, follows_failure, code, first_attempt, runs_again
):
    run = machine.submit([job("top", retries=1)])
    end = adds(machine, run, "top", "leaf")
    machine.run_job(run, "leaf", 1)
    cleanup = JobSpec(id="cleanup", call=Call("m", "f"), allow_failure=CALLER)
    attempt = machine.state.runs[run].jobs["top"].live
    machine.do(AddJobs(run=run, jobs=(cleanup,), follows_failure=follows_failure), attempt=attempt)
    if has_steps:
        records_a_step(machine, run, "top")
    end(code)
    machine.wait(60_000)
    machine.assign(run, "top")
    found = earlier(machine, run)
    assert (found.first_attempt, found.calls["leaf"].runs_again) == (first_attempt, runs_again)
    machine.wait(5)
    assert machine.states(run)["cleanup"] == ("CANCELLED" if first_attempt == 2 else "PENDING")


@pytest.mark.parametrize(
    ("has_futures", "has_steps", "is_kept"),
    [(True, True, True), (True, False, False), (False, True, True), (False, False, False)],
)
def test_only_a_replay_gets_more_of_its_history_than_its_signals(
    machine, *, has_futures, has_steps, is_kept
):
    run, history = machine.submit([job("top", retries=1)]), {"m a": b"1", "g a 1": b"go"}
    end = adds(machine, run, "top", "leaf", allow_failure=CALLER if has_futures else "")
    attempt = machine.state.runs[run].jobs["top"].live
    machine.do(RecordStep(key="", name="", work="", history=history), attempt=attempt)
    if has_steps:
        records_a_step(machine, run, "top")
    end(1)
    machine.wait(60_000)
    machine.assign(run, "top")
    assert earlier(machine, run).history == (history if is_kept else {"g a 1": b"go"})


def test_a_task_that_cannot_be_replayed_is_not_repaired(machine):
    run = machine.submit([job("top", retries=0)])
    end = adds(machine, run, "top", "leaf")
    attempt = machine.state.runs[run].jobs["top"].live
    machine.do(RecordStep(key=CLEANUP_AFTER_STEPS, name="cleanup", work="m"), attempt=attempt)
    machine.run_job(run, "leaf", 1)
    end(1)
    assert machine.refuse(RepairRun(run=run)) == "not_ready"


def test_a_future_of_a_failed_task_runs_again_only_through_that_task(machine):
    run = machine.submit([job("top", retries=0)])
    end = adds(machine, run, "top", "leaf")
    machine.run_job(run, "leaf", 1)
    end(1)
    assert machine.refuse(RetryJob(run=run, job="leaf")) == "not_ready"
    assert machine.refuse(rerun(run, "leaf")) == "not_ready"
    machine.do(RepairRun(run=run, jobs=("leaf", "top")))
    assert machine.states(run) == {"top": "PENDING", "leaf": "FAILED"}


def test_the_job_of_a_map_reuses_its_calls_in_every_attempt(machine):
    run = machine.submit([job("top", retries=2)])
    leaf = JobSpec(id="leaf", call=Call("m", "f"), allow_failure=CALLER)
    attempt = machine.assign(run, "top")
    machine.do(AddJobs(run=run, jobs=(leaf,), replays=True), attempt=attempt)
    for _ in range(2):
        machine.do(FinishAttempt(attempt=attempt, exit_code=137))
        machine.wait(60_000)
        attempt = machine.assign(run, "top")
        assert earlier(machine, run).first_attempt == 1


@pytest.mark.parametrize("keeps", [False, True])
def test_a_repair_says_whether_it_repeats_completed_calls(machine, keeps):
    run = machine.submit([job("top", retries=0)])
    end = adds(machine, run, "top", "leaf")
    machine.run_job(run, "leaf")
    end(1)
    query = PlanRepair(repair=Repair(runs=(run,), keep_completed=keeps))
    (plan,) = read(machine.state, query).runs
    assert (plan.repeated_calls, plan.kept) == ((0, ["leaf"]) if keeps else (1, []))
    assert plan.kept_calls == keeps
    machine.do(RepairRun(run=run, keep_completed=keeps))
    machine.assign(run, "top")
    assert earlier(machine, run).first_attempt == (1 if keeps else 2)


def test_a_repair_leaves_failed_futures_to_their_task(machine):
    run = machine.submit([job("top", retries=0)])
    end = adds(machine, run, "top", "leaf")
    machine.run_job(run, "leaf", 1)
    end(1)
    machine.do(RepairRun(run=run))
    assert machine.states(run) == {"top": "PENDING", "leaf": "FAILED"}
    attempt = machine.assign(run, "top")
    assert machine.run_view(run).state == "RUNNING"
    machine.do(FinishAttempt(attempt=attempt, exit_code=0))
    assert machine.run_view(run).state == "COMPLETED"


def test_a_call_that_was_rerun_is_as_new_as_the_next_attempt(machine):
    run = machine.submit([job("top", retries=0)])
    end = adds(machine, run, "top", "leaf")
    records_a_step(machine, run, "top")
    machine.run_job(run, "leaf")
    end(1)
    machine.do(rerun(run, "leaf"))
    assert earlier(machine, run).calls["leaf"].attempt == 2


def test_a_call_before_a_recorded_step_does_not_run_again(machine):
    run = machine.submit([job("top", retries=0)])
    end = adds(machine, run, "top", "leaf")
    machine.run_job(run, "leaf")
    records_a_step(machine, run, "top")
    end(1)
    for command in (rerun(run, "leaf"), RepairRun(run=run, jobs=("leaf", "top"))):
        assert machine.refuse(command) == "not_ready"
    keep_calls(machine.state.runs[run], "top", has_new_code=True)
    machine.do(RepairRun(run=run))
    machine.assign(run, "top")
    found = earlier(machine, run)
    assert (found.first_attempt, found.has_steps) == (1, True)  # kept calls keep their steps


@pytest.mark.parametrize("name", ["top.load", "top.load()", "load", "top.load.0123456789ab"])
def test_a_repair_takes_a_call_by_its_function_with_the_task_that_failed(machine, name):
    run, call = machine.submit([job("top", retries=0)]), "top.load.0123456789ab"
    end = adds(machine, run, "top", call)
    machine.run_job(run, call)
    end(1)
    query = PlanRepair(repair=Repair(runs=(run,), jobs=(name,)))
    assert read(machine.state, query).runs[0].selected == (call, "top")

    machine.do(rerun(run, "top"))
    end = adds(machine, run, "top", "top.load.ba9876543210")
    machine.run_job(run, "top.load.ba9876543210")
    end(1)
    assert bool(read(machine.state, query).refused) == (name != call)


def test_the_new_calls_of_a_rerun_task_take_only_what_was_cached_since(machine):
    def add(caller: str, name: str, **options) -> str:
        spec = JobSpec(id=name, call=Call("m", "f", **options), allow_failure=CALLER)
        spec = replace(spec, cache_ms=60_000) if options else spec
        attempt = machine.state.runs[run].jobs[caller].live
        machine.do(AddJobs(run=run, jobs=(spec,)), attempt=attempt)
        machine.wait(5)
        return machine.states(run)[name]

    run = machine.submit([job("top")])
    attempt = machine.assign(run, "top")
    assert add("top", "first", key=(b"k",)) == "PENDING"
    machine.run_job(run, "first")
    assert add("top", "equal", key=(b"k",)) == "COMPLETED"
    machine.do(FinishAttempt(attempt=attempt, exit_code=0))
    machine.wait(5)
    machine.do(rerun(run, "top"))
    machine.assign(run, "top")
    add("top", "middle")
    machine.assign(run, "middle")
    assert add("middle", "again", key=(b"k",)) == "PENDING"
    machine.run_job(run, "again")
    assert add("top", "equal-again", key=(b"k",)) == "COMPLETED"


def fails_in_a_map(machine: MachineDriver, *, has_steps: bool = False, has_gone_on: bool = False):
    """`top` has failed with `map` and its item `bad`. `good`, `whole` and its `part` have completed."""
    run = machine.submit([job("top", retries=0)])

    def makes(task: str, *names: str, **options: bool) -> int:
        attempt = machine.assign(run, task)
        call = Call(BY_VALUE, "f", serializer="pickle")
        specs = (JobSpec(id=one, call=call, allow_failure=CALLER, retries=0) for one in names)
        machine.do(AddJobs(run=run, jobs=tuple(specs), **options), attempt=attempt)
        return attempt

    top = makes("top", "whole", "map", follows_failure=has_gone_on)
    if has_steps:
        records_a_step(machine, run, "top")
    whole, mapping = makes("whole", "part", replays=True), makes("map", "good", "bad", replays=True)
    for name, code in (("part", 0), ("good", 0), ("bad", 1)):
        machine.run_job(run, name, code)
    for attempt, code in ((whole, 0), (mapping, 1), (top, 1)):
        machine.wait(5)
        machine.do(FinishAttempt(attempt=attempt, exit_code=code))
    machine.wait(5)
    return run


def pending(machine: MachineDriver, run) -> set[str]:
    return {name for name, state in machine.states(run).items() if state == "PENDING"}


@pytest.mark.parametrize(
    ("has_steps", "has_gone_on", "named", "expected"),
    [
        (False, False, "good", {"top"}),
        (False, False, "part", {"top"}),
        (True, False, "good", {"top", "good"}),
        (True, False, "bad", {"top"}),
        (True, False, "part", {"top", "whole"}),
        (False, True, "good", {"top"}),
        (True, True, "good", {"top", "good"}),
    ],
)
def test_a_named_call_runs_by_itself_only_if_its_tasks_would_reuse_it(
    machine, has_steps, has_gone_on, named, expected
):
    run = fails_in_a_map(machine, has_steps=has_steps, has_gone_on=has_gone_on)
    (plan,) = read(machine.state, PlanRepair(repair=Repair(runs=(run,), jobs=(named,)))).runs
    machine.do(RepairRun(run=run, jobs=plan.selected))
    assert pending(machine, run) == expected


@pytest.mark.parametrize(
    ("has_steps", "has_gone_on", "name"),
    [
        *((False, on, name) for on in (False, True) for name in ("good", "bad", "map", "part")),
        *((True, False, "bad"), (True, False, "map"), (True, True, "bad")),
    ],
)
def test_a_refusal_names_the_command_that_works(machine, has_steps, has_gone_on, name):
    run = fails_in_a_map(machine, has_steps=has_steps, has_gone_on=has_gone_on)
    refusal = why_used(machine.state, machine.state.runs[run], machine.state.runs[run].jobs[name])
    assert refusal.why.endswith(f"; use `titan rerun {run} --from top`")
    for command in (rerun(run, name), RetryJob(run=run, job=name)):
        assert machine.refuse(command) == "not_ready"
    machine.do(rerun(run, "top"))
    assert machine.refuse(rerun(run, name)) == "not_ready"  # nor before the task starts


def test_a_future_of_a_cancelled_task_runs_again_only_through_that_task(machine):
    run = machine.submit([job("top")])
    adds(machine, run, "top", "leaf")
    machine.do(CancelRun(run=run))
    assert machine.refuse(RetryJob(run=run, job="leaf")) == "not_ready"
    machine.do(MutateRun(run=run, edits=(Skip(job="top"),)))
    assert machine.run_view(run).state == "COMPLETED"


def test_a_task_does_not_reuse_a_named_call_whatever_its_name(machine):
    run = fails_in_a_map(machine)
    machine.do(rerun(run, "top"))
    assert not earlier(machine, run).calls["whole"].runs_again  # so it is kept with `after=[]`
    machine.run_job(run, "top", 1)
    machine.do(rerun(run, "part", "top"))
    assert earlier(machine, run).calls["whole"].runs_again


@pytest.mark.parametrize(
    ("has_steps", "has_gone_on", "keeps", "counts"),
    [
        *((False, False, False, (3, 0)), (False, False, True, (0, 3))),
        *((True, False, False, (0, 0)), (True, True, False, (0, 0)), (False, True, True, (0, 3))),
    ],
)
def test_a_repair_counts_the_calls_at_every_depth(machine, has_steps, has_gone_on, keeps, counts):
    run = fails_in_a_map(machine, has_steps=has_steps, has_gone_on=has_gone_on)
    (plan,) = read(machine.state, PlanRepair(repair=Repair(runs=(run,), keep_completed=keeps))).runs
    assert (plan.repeated_calls, plan.kept_calls) == counts


@pytest.mark.parametrize("has_steps", [False, True])
@pytest.mark.parametrize("again", [RerunFailed(), Rerun(job="top")])
def test_futures_get_new_code_from_their_task(machine, has_steps, again):
    run, code = fails_in_a_map(machine, has_steps=has_steps), UseCode(bundle="b" * 64)
    for name in ("good", "bad"):
        assert machine.refuse(MutateRun(run=run, edits=(code, Rerun(job=name)))) == "not_ready"
    machine.do(MutateRun(run=run, edits=(code, again)))
    assert pending(machine, run) == {"top"}
    machine.assign(run, "top")
    assert earlier(machine, run).first_attempt == (1 if has_steps else 2)


def test_a_call_that_was_rerun_for_a_replay_is_replaced_if_its_task_starts_over(machine):
    run = fails_in_a_map(machine, has_steps=True)
    machine.do(rerun(run, "whole"))
    machine.do(RepairRun(run=run, jobs=("top",), code=UseCode(bundle="b" * 64), start_over=True))
    machine.assign(run, "top")
    machine.wait(5)
    assert machine.states(run)["whole"] == "CANCELLED"


@pytest.mark.parametrize("jobs", [(), ("top",), ("bad", "top")])
def test_a_future_is_skipped_only_with_its_task(machine, jobs):
    run = fails_in_a_map(machine)
    assert machine.refuse(MutateRun(run=run, edits=(Skip(job="bad"),))) == "cannot_mark"
    query = PlanRepair(repair=Repair(runs=(run,), action="skip", jobs=jobs))
    assert read(machine.state, query).runs[0].repeated_calls == 0
    machine.do(RepairRun(run=run, action="skip", jobs=jobs))
    assert (machine.run_view(run).state, machine.states(run)["bad"]) == ("COMPLETED", "FAILED")


def test_a_first_attempt_without_calls_needs_no_search_of_its_run(machine, monkeypatch):
    class Unsearchable(dict):
        values = None

    run = machine.submit([job("top"), job("other")])
    attempt = machine.assign(run, "top")
    with monkeypatch.context() as patch:
        patch.setattr("titan.fsm.inputs.added_jobs.read_only", Unsearchable)
        assert earlier(machine, run) == EarlierCalls()
    machine.do(AddJobs(run=run, jobs=(job("call"),)), attempt=attempt)
    assert list(earlier(machine, run).calls) == ["call"]
