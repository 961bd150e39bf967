"""Every way to run unfinished work again keeps all that it has, unless its inputs are others."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.fsm.driver import MachineDriver, job
from tests.fsm.test_files import ONE, TWO, files, publish
from tests.fsm.test_inputs import tick
from tests.fsm.test_repairs import NEW, OLD, plan, save
from tests.fsm.test_replay_rule import CALL, STEP, SUSPEND
from titan.api.cluster import RaiseVersion
from titan.api.coordination import SendSignal
from titan.api.files import PublishCheckpoint
from titan.api.history import ArchiveRuns, ReplaceSegment, RestoreRun
from titan.api.jobs import FinishAttempt, ReleaseAttempt
from titan.api.mutations import (
    ChangeEdit,
    Fields,
    MutateRun,
    Reroute,
    Rerun,
    RerunFailed,
    UseCode,
)
from titan.api.pipelines import SubmitSaved
from titan.api.repairs import RepairRun, loss_words, repair_words
from titan.api.runs import AddJobs, CancelRun, RetryJob
from titan.api.secrets import KeepSecret
from titan.api.steps import CountSteps, StepCounts
from titan.api.waits import ResumeJob
from titan.api.workers import ExpireWorker
from titan.fsm.archive import restoring, rows, segments
from titan.fsm.graph.subrun_links import subrun_of
from titan.fsm.queries.views import read
from titan.limits import BLOB_LEASE_MS, CHECKPOINT_KEEP_MS
from titan.spec.model import Call, JobSpec

RUN = "r-" + "1" * 20
NIGHT_MS = 12 * CHECKPOINT_KEEP_MS
SECRET = KeepSecret(name="T", sealed=b"x", key="k")
TASK = job("a", "first", retries=1, no_retry_exit_codes=(9,), secrets={"T": "${{ secrets.T }}"})
TASK = replace(TASK, preemptible=True)
CODE = UseCode(bundle=NEW)
PLAIN_CALL = replace(CALL, call=Call("m", "f"))
NOTHING = {"steps": False, "calls": False, "checkpoint": False, "signals": 0}


class Work:
    """Job `a` runs. It has a checkpoint, a completed call and two unread signals, and maybe a step."""

    def __init__(self, machine: MachineDriver, *, has_step: bool) -> None:
        self.machine, self.has_step = machine, has_step
        machine.join(slots=4)
        machine.do(SECRET)
        publish(machine, ONE)
        save(machine, job("first"), TASK)
        machine.do(SubmitSaved(run=RUN, name="etl"))
        machine.run_job(RUN, "first")
        self.attempt = machine.assign(RUN, "a")
        if has_step:
            machine.do(STEP, attempt=self.attempt)
        machine.do(AddJobs(run=RUN, jobs=(PLAIN_CALL,)), attempt=self.attempt)
        machine.run_job(RUN, "call")
        machine.do(PublishCheckpoint(attempt=self.attempt, manifest=files(n=ONE), taken_ms=1))
        machine.do(SendSignal(run=RUN, job="a", name="paid", payload=b"1"))
        machine.do(SendSignal(run=RUN, name="paid", payload=b"2"))
        machine.wait(1)

    def fail(self, code: int = 9) -> None:
        self.machine.do(FinishAttempt(attempt=self.attempt, exit_code=code))
        self.machine.wait(NIGHT_MS)

    def edit(self, *edits) -> None:
        self.machine.do(MutateRun(run=RUN, edits=edits))

    def inherited(self) -> dict[str, int]:
        """Start the next attempt, and return what it finds."""
        machine = self.machine
        machine.machine.restore(list(machine.machine.freeze()))
        machine.confirm_exits()
        tick(machine)
        if machine.job(RUN, "first").state == "PENDING":
            machine.run_job(RUN, "first")
        machine.assign(RUN, "a", machine.join("next", capabilities=("GENERAL", "GPU")))
        return {
            "steps": RUN in machine.state.steps,
            "calls": machine.run(RUN).inputs.progress["a"].first_attempt <= 1,
            "checkpoint": RUN in machine.state.checkpoints,
            "signals": sum(map(len, machine.state.mail.get(RUN, {}).values())),
        }

    def everything(self, *, replays: bool = False) -> dict[str, int]:
        calls = self.has_step or replays
        return {"steps": self.has_step, "calls": calls, "checkpoint": True, "signals": 2}


@pytest.fixture(params=[False, True], ids=["no step", "step"])
def work(machine, request) -> Work:
    return Work(machine, has_step=request.param)


def archive_and_restore(machine: MachineDriver) -> None:
    state, run = machine.state, machine.run(RUN)
    records = restoring.packed(list(rows.records_of(state, run, logs={})))
    publish(machine, TWO)
    machine.do(ArchiveRuns(segment=TWO, runs=((RUN, segments.stamp(state, [run])),)))
    machine.wait(2 * BLOB_LEASE_MS)
    assert state.runs == state.checkpoints == state.mail == {}
    machine.do(RestoreRun(replace=ReplaceSegment(segment=TWO), records=records))


def release(cause: str):
    return lambda work: work.machine.do(ReleaseAttempt(attempt=work.attempt, cause=cause))


INTERRUPTIONS = {
    "retry": lambda work: work.fail(1),
    "lost worker": lambda work: work.machine.do(ExpireWorker(worker="w1", incarnation=1)),
    "lost attempt": release("lost"),
    "drain": release("left"),
    "preemption": release("preempted"),
    "reroute": lambda work: work.edit(Reroute(job="a", requirement=("GPU",), restart=True)),
}
COMMANDS = {
    "titan retry": RetryJob(run=RUN, job="a"),
    "rerun": MutateRun(run=RUN, edits=(RerunFailed(),)),
    "rerun --from": MutateRun(run=RUN, edits=(Rerun(job="a"),)),
    "dlq replay": MutateRun(run=RUN, edits=(Rerun(job="a", only_if="FAILED"),)),
    "rerun --code": MutateRun(run=RUN, edits=(CODE, RerunFailed())),
    "another Python": MutateRun(
        run=RUN, edits=(replace(CODE, jobs=(replace(TASK, python="3.14"),)), RerunFailed())
    ),
    "other tags": MutateRun(
        run=RUN, edits=(Rerun(job="a"), ChangeEdit(job="a", set=Fields(requirement=("GPU",))))
    ),
    "repair": RepairRun(run=RUN),
    "repair --code": RepairRun(run=RUN, code=CODE),
    "repair --latest": RepairRun(run=RUN, version=2),
}


@pytest.mark.parametrize("way", INTERRUPTIONS)
def test_an_interrupted_job_keeps_all_that_it_has(work, way):
    work.machine.do(SECRET)
    INTERRUPTIONS[way](work)
    assert work.inherited() == work.everything()


def test_a_resumed_job_keeps_all_that_it_has(work):
    work.machine.do(SUSPEND, attempt=work.attempt)
    work.machine.do(ResumeJob(run=RUN, job="a"))
    assert work.inherited() == work.everything(replays=True)


@pytest.mark.parametrize("meanwhile", ["nothing", "new secret", "archive"])
@pytest.mark.parametrize("way", COMMANDS)
def test_a_failed_job_keeps_all_that_it_has_until_the_next_day(work, way, meanwhile):
    work.fail()
    save(work.machine, job("first"), TASK, bundle=NEW)
    if meanwhile == "new secret":
        work.machine.do(SECRET)
    elif meanwhile == "archive":
        archive_and_restore(work.machine)
    work.machine.do(COMMANDS[way])
    assert work.inherited() == work.everything()


def test_a_cancelled_job_keeps_all_that_it_has(work):
    work.machine.do(CancelRun(run=RUN))
    work.machine.wait(NIGHT_MS)
    work.edit(RerunFailed())
    assert work.inherited() == work.everything()


def test_a_preview_counts_what_is_kept_and_what_starting_over_discards(work):
    work.fail()
    [kept] = plan(work.machine, runs=(RUN,)).runs
    [lost] = plan(work.machine, runs=(RUN,), start_over=True).runs
    assert (kept.kept_checkpoints, kept.kept_signals, loss_words([kept])) == (1, 2, "")
    assert (lost.discarded_checkpoints, lost.discarded_signals, lost.kept_signals) == (1, 2, 0)
    assert "discarding 1 checkpoint and 2 unread signals" in repair_words(lost, "rerun")
    work.machine.do(RepairRun(run=RUN, start_over=True))
    assert work.inherited() == NOTHING


def test_starting_over_spares_the_signals_that_follow_the_command(work):
    work.fail()
    work.machine.do(RepairRun(run=RUN, start_over=True))
    work.machine.do(SendSignal(run=RUN, job="a", name="paid"))
    work.machine.do(SendSignal(run=RUN, name="paid"))
    assert work.inherited() == NOTHING | {"signals": 2}


OTHER_INPUTS = {
    "ancestor": (Rerun(job="first"),),
    "arguments": (Rerun(job="a"), ChangeEdit(job="a", set=Fields(args=(b"--fast",)))),
    "environment": (Rerun(job="a"), ChangeEdit(job="a", set=Fields(env={"A": "1"}))),
    "command": (replace(CODE, jobs=(replace(TASK, argv=(b"other",)),)), RerunFailed()),
}


@pytest.mark.parametrize("what", OTHER_INPUTS)
def test_other_inputs_discard_everything_but_repeat_no_step_unasked(work, what):
    work.fail()
    command = MutateRun(run=RUN, edits=OTHER_INPUTS[what])
    if work.has_step:
        assert work.machine.refuse(command) == "not_ready"
        return
    counts = read(work.machine.state, CountSteps(run=RUN, edits=command.edits, in_full=True))
    assert counts == StepCounts(discarded_checkpoints=1, discarded_signals=2)
    work.machine.do(command)
    assert work.inherited() == NOTHING


@pytest.mark.parametrize("option", ["start_over", "keep_steps"])
@pytest.mark.parametrize("by", ["version", "edit"])
def test_a_person_decides_about_steps_under_other_inputs(machine, option, by):
    work = Work(machine, has_step=True)
    work.fail()
    if by == "version":
        save(machine, job("first"), replace(TASK, env={"A": "1"}))
        assert machine.refuse(RepairRun(run=RUN, version=2)) == "not_ready"
        machine.do(RepairRun(run=RUN, version=2, **{option: True}))
    else:
        machine.do(RepairRun(run=RUN, **{option: True}))
        work.edit(ChangeEdit(job="a", set=Fields(env={"A": "1"})))
    assert work.inherited() == (NOTHING if option == "start_over" else work.everything())


def test_a_version_that_needs_a_new_run_needs_a_start_over(work):
    work.fail()
    save(work.machine, job("first"), TASK, job("more"))
    assert work.machine.refuse(RepairRun(run=RUN, version=2)) == "needs_new_run"
    [lost] = plan(work.machine, runs=(RUN,), latest=True, start_over=True).runs
    assert (lost.discarded_checkpoints, lost.discarded_signals) == (1, 2)


@pytest.mark.parametrize("edit", [CODE, replace(CODE, jobs=(replace(TASK, env={"A": "1"}),))])
def test_progress_from_before_the_upgrade_tells_new_code_from_other_inputs(edit):
    work = Work(MachineDriver(version=12), has_step=False)
    work.machine.do(RaiseVersion(version=13))
    work.fail()
    work.edit(edit, RerunFailed())
    assert work.inherited() == (NOTHING if edit.jobs else work.everything())


def test_a_job_that_has_only_a_signal_keeps_it_unless_it_starts_over(machine):
    run = machine.submit([job("a", retries=0)])
    machine.do(SendSignal(run=run, job="a", name="paid"))
    for start_over in False, True:
        machine.run_job(run, "a", 1)
        machine.wait(1)
        [planned] = plan(machine, runs=(run,), start_over=start_over).runs
        assert (planned.kept_signals, planned.discarded_signals) == (not start_over, start_over)
        machine.do(RepairRun(run=run, start_over=start_over))
    machine.assign(run, "a")
    assert not machine.state.mail


def test_completed_work_keeps_neither_signals_nor_its_checkpoint(work):
    work.machine.do(FinishAttempt(attempt=work.attempt, exit_code=0))
    work.machine.wait(CHECKPOINT_KEEP_MS)
    assert work.machine.state.mail == work.machine.state.checkpoints == {}


def test_the_signals_of_finished_runs_block_no_others(work, monkeypatch):
    monkeypatch.setattr("titan.fsm.tasks.signals.MAIL_BYTES_MAX", 2)
    signal = SendSignal(run=work.machine.submit([job("b")]), name="go", payload=b"12")
    assert work.machine.refuse(signal) == "mailbox_full"
    work.fail()
    work.machine.do(signal)
    work.edit(RerunFailed())
    assert work.inherited() == work.everything()


def test_new_code_redoes_the_completed_calls_of_a_graph_and_resumes_the_others(machine):
    machine.join(slots=4)
    publish(machine, ONE)
    run = machine.submit([job("a", retries=0)], bundle=OLD)
    calls = tuple(replace(PLAIN_CALL, id=name, allow_failure="") for name in ("load", "train"))
    attempt = machine.assign(run, "a")
    machine.do(AddJobs(run=run, jobs=calls), attempt=attempt)
    machine.run_job(run, "load")
    train = machine.assign(run, "train")
    machine.do(PublishCheckpoint(attempt=train, manifest=files(n=ONE), taken_ms=1))
    machine.do(FinishAttempt(attempt=train, exit_code=1))
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    machine.wait(1)
    machine.do(MutateRun(run=run, edits=(CODE, Rerun(job="a"))))
    machine.do(AddJobs(run=run, jobs=calls), attempt=machine.assign(run, "a"))
    machine.assign(run, "train")
    assert machine.states(run)["load"] == "PENDING"
    assert list(machine.state.checkpoints[run]) == ["train"]


def test_a_call_keeps_its_steps_when_its_task_redeclares_it(machine):
    machine.join(slots=4)
    run = machine.submit([job("a", retries=0)])
    attempt = machine.assign(run, "a")
    machine.do(AddJobs(run=run, jobs=(CALL,)), attempt=attempt)
    call = machine.assign(run, "call")
    machine.do(STEP, attempt=call)
    for failed in call, attempt:
        machine.do(FinishAttempt(attempt=failed, exit_code=1))
    machine.wait(1)
    machine.do(RepairRun(run=run))
    other = replace(CALL, env={"A": "1"})
    machine.do(AddJobs(run=run, jobs=(other,)), attempt=machine.assign(run, "a"))
    machine.assign(run, "call")
    assert list(machine.state.steps[run]) == ["call"]


def test_a_waiting_detached_call_takes_its_checkpoint_to_new_code(machine):
    publish(machine, ONE)
    spec = JobSpec(id="a", call=Call("m", "f"), retries=1)
    run = machine.submit([spec], bundle=OLD, is_detached=True)
    attempt = machine.assign(run, "a")
    machine.do(PublishCheckpoint(attempt=attempt, manifest=files(n=ONE), taken_ms=1))
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    machine.do(RepairRun(run=run, code=CODE))
    machine.wait(NIGHT_MS)
    machine.assign(run, "a")
    assert run in machine.state.checkpoints


def test_a_sub_run_with_a_checkpoint_is_replaced_only_to_start_over(machine):
    publish(machine, ONE)
    save(machine, job("a", retries=0))
    run = machine.submit([JobSpec(id="child", type="pipeline", pipeline="etl")])
    tick(machine)
    below = subrun_of(machine.run(run), machine.job(run, "child"))
    attempt = machine.assign(below, "a")
    machine.do(PublishCheckpoint(attempt=attempt, manifest=files(n=ONE), taken_ms=1))
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    tick(machine)
    assert f"titan rerun {below}" in plan(machine, runs=(run,)).refused[0].why
    assert plan(machine, runs=(run,), start_over=True).runs[0].discarded_checkpoints == 1
