"""What a cancelled task may still do, and tasks that are woken to clean up."""

from __future__ import annotations

from random import Random

import pytest

from tests.fsm.driver import MachineDriver, job
from tests.fsm.logs import steps_at_most
from titan.api.attention import GetAttention
from titan.api.coordination import KvPut
from titan.api.effects import CommitEffects
from titan.api.jobs import FinishAttempt, ReleaseAttempt
from titan.api.runs import AddJobs, CancelJob, CancelRun, RetryJob
from titan.api.steps import COMPENSATION_ENTRY, DEAD_END, STOP_ENTRY, RecordStep
from titan.api.waits import SuspendAttempt, Wait
from titan.fsm.activity.attention import get_attention
from titan.fsm.archive.segments import family_of
from titan.fsm.state.model import is_ready
from titan.limits import CLEANUP_MARGIN_MS

RENT = RecordStep(key="rent", name="rent", work="m.f")
USE = RecordStep(key="use", name="use", work="m.f")
RELEASE = RecordStep(key="release", name="release", work="m.f", cleans_up=True)
BEGIN = RecordStep(
    key="", name="", work="", history={COMPENSATION_ENTRY + "release": b"?"}, cleans_up=True
)
STOP = RecordStep(key="", name="", work="", history={STOP_ENTRY + "release": b""}, cleans_up=True)
SUSPEND = SuspendAttempt(waits=(Wait(signal="go"),))


def renting(machine, run, name="a"):
    attempt = machine.assign(run, name)
    machine.do(RENT, attempt=attempt)
    return attempt


def test_a_cancelled_attempt_records_only_compensations_and_only_in_time(machine):
    run = machine.submit([job("a", stop_timeout_ms=60_000)])
    attempt = renting(machine, run)
    machine.do(CancelRun(run=run))
    assert machine.run(run).state == "CANCELLED"
    put = KvPut(key="k", value=b"1")
    for command in USE, put, CommitEffects(effects=(RELEASE, put)):
        assert machine.refuse(command, attempt=attempt) == "attempt_not_live"
    machine.wait(60_000)
    machine.machine.restore(list(machine.machine.freeze()))
    machine.do(RELEASE, attempt=attempt)
    assert list(machine.state.steps[run]["a"].made) == ["rent", "release"]
    assert family_of(machine.state, run) is None
    machine.wait(CLEANUP_MARGIN_MS)
    assert machine.refuse(BEGIN, attempt=attempt) == "attempt_not_live"
    assert family_of(machine.state, run) is not None


@pytest.mark.parametrize("how", ["suspended", "lost", "rerun"])
def test_a_superseded_attempt_records_no_compensation(machine, how):
    run = machine.submit([job("a")])
    attempt = renting(machine, run)
    if how == "suspended":
        machine.do(SUSPEND, attempt=attempt)
    elif how == "lost":
        machine.do(ReleaseAttempt(attempt=attempt, cause="lost"))
    machine.do(CancelRun(run=run))
    if how == "rerun":
        machine.do(RetryJob(run=run, job="a"))
    assert machine.refuse(BEGIN, attempt=attempt) == "attempt_not_live"


@pytest.mark.parametrize(
    ("commands", "reason"),
    [((BEGIN, RELEASE), "has cleaned up"), ((BEGIN,), "not finish"), ((), "no compensation")],
)
def test_a_woken_task_only_cleans_up_and_never_completes(machine, commands, reason):
    run = machine.submit([job("a"), job("b", "a", trigger="all_done")])
    machine.do(SUSPEND, attempt=renting(machine, run))
    machine.do(CancelRun(run=run, clean_up=True))
    assert machine.states(run) == {"a": "PENDING", "b": "CANCELLED"}
    attempt = machine.assign(run, "a")
    for command in USE, AddJobs(run=run, jobs=(job("c"),)):
        assert machine.refuse(command, attempt=attempt) == "attempt_not_live"
    assert machine.do(SUSPEND, attempt=attempt) is False
    for command in commands:
        machine.do(command, attempt=attempt)
    machine.do(FinishAttempt(attempt=attempt, exit_code=0))
    assert machine.states(run) == {"a": "CANCELLED", "b": "CANCELLED"}
    assert reason in machine.job(run, "a").reason


def test_a_suspended_call_is_woken_when_its_task_is_cancelled(machine):
    run = machine.submit([job("top")])
    machine.join(slots=4)
    machine.do(AddJobs(run=run, jobs=(job("a"), job("b"))), attempt=machine.assign(run, "top"))
    machine.do(SUSPEND, attempt=renting(machine, run))
    machine.do(CancelJob(run=run, job="top", clean_up=True))
    machine.wait(1)
    assert machine.states(run) == {"top": "CANCELLED", "a": "PENDING", "b": "CANCELLED"}
    machine.do(CancelRun(run=run))
    assert machine.run(run).state == "CANCELLED"


def test_an_older_worker_is_not_asked_to_clean_up(machine):
    run = machine.submit([job("a")])
    machine.do(SUSPEND, attempt=renting(machine, run))
    machine.state.workers["w1"].reads = 10
    assert machine.refuse(CancelRun(run=run, clean_up=True)) == "not_capable"


@pytest.mark.parametrize("budget", [2, 1000])
def test_any_graph_stays_sound_around_its_woken_tasks(budget):
    triggers = ("all_success", "all_done", "any_success", "any_failed")
    for seed in range(25):
        random, machine = Random(seed), MachineDriver()
        jobs = [job("j0"), job("j1", foreach="[1, 2]"), job("j2")]
        for number in range(3, 7):
            parents = (spec.id for spec in random.sample(jobs, 2))
            jobs.append(job(f"j{number}", *parents, trigger=random.choice(triggers)))
        run = machine.submit(jobs)
        with steps_at_most(budget):
            for is_last in False, False, True:
                machine.wait(1)
                machine.settle()
                for task in list(filter(is_ready, machine.run(run).jobs.values())):
                    attempt = machine.assign(run, task.id)
                    if random.random() < 0.3 or not machine.do(SUSPEND, attempt=attempt):
                        machine.do(FinishAttempt(attempt=attempt, exit_code=0))
                    machine.settle()
                name = random.choice(list(machine.run(run).jobs))
                of_job = CancelJob(run=run, job=name, clean_up=True)
                machine.do(CancelRun(run=run, clean_up=True) if is_last else of_job)
                machine.settle()
            for task in list(filter(is_ready, machine.run(run).jobs.values())):
                machine.run_job(run, task.id)
                machine.settle()
                assert task.state == "CANCELLED", seed
        assert machine.run(run).ended_ms, seed


def listed(machine: MachineDriver) -> list[tuple[str, int]]:
    items = get_attention(machine.state, GetAttention()).items
    return sorted((item.command, item.count) for item in items)


@pytest.mark.parametrize("is_paid", [False, True])
def test_an_unfinished_cleanup_needs_attention_until_it_runs_again(
    machine: MachineDriver, is_paid: bool
) -> None:
    run = machine.submit([job("a")])
    machine.do(SUSPEND, attempt=renting(machine, run))
    machine.do(CancelRun(run=run, clean_up=True))
    attempt = machine.assign(run, "a")
    for command in (BEGIN, RELEASE) if is_paid else (BEGIN,):
        machine.do(command, attempt=attempt)
    machine.do(FinishAttempt(attempt=attempt, exit_code=0))
    assert listed(machine) == ([] if is_paid else [(f"titan rerun {run} --from a", 1)])
    machine.do(RetryJob(run=run, job="a"))
    assert listed(machine) == []


def test_calls_that_have_undone_their_steps_are_not_offered_a_repair(
    machine: MachineDriver,
) -> None:
    def fail(*commands: RecordStep) -> str:
        run: str = machine.submit([job("a", retries=0)], name="book", is_detached=True)
        attempt = renting(machine, run)
        for command in (*commands, RecordStep(key="", name="", work="", history={DEAD_END: b"1"})):
            machine.do(command, attempt=attempt)
        machine.do(FinishAttempt(attempt=attempt, exit_code=1))
        return run

    _, undone, unpaid = fail(BEGIN, RELEASE), fail(BEGIN, RELEASE), fail(BEGIN)
    assert listed(machine) == [(f"titan rerun {unpaid}", 1), (f"titan why {undone}", 2)]


def test_a_task_that_has_turned_back_leaves_its_cancelled_calls_alone(
    machine: MachineDriver,
) -> None:
    run = machine.submit([job("a")])
    attempt = renting(machine, run)
    machine.do(add := AddJobs(run=run, jobs=(job("call"),)), attempt=attempt)
    machine.do(SUSPEND, attempt=attempt)
    machine.wait(1)
    machine.do(CancelRun(run=run, clean_up=True))
    machine.wait(1)
    attempt = machine.assign(run, "a")
    machine.do(STOP, attempt=attempt)
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    machine.do(RetryJob(run=run, job="a"))
    machine.do(add, attempt=machine.assign(run, "a"))
    assert machine.job(run, "call").state == "CANCELLED"
