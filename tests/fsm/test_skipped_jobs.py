"""A job that somebody has skipped or removed stays so, unless it is named."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.fsm.driver import job
from tests.fsm.test_inputs import change, out, play, tick
from tests.fsm.test_repairs import FAILS, NEW, once, plan, save
from titan.api.mutations import (
    Add,
    Cancel,
    ChangeEdit,
    Fields,
    MutateRun,
    Rerun,
    RerunFailed,
    Skip,
    Undo,
)
from titan.api.pipelines import SubmitSaved
from titan.api.repairs import RepairRun
from titan.api.runs import AddJobs, RetryJob
from titan.fsm.graph.subrun_links import subrun_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.spec.budgets import BudgetSpec
from titan.spec.model import JobSpec

RUN = "r-" + "1" * 20
WAYS = {
    "titan retry": RetryJob(run=RUN, job="load"),
    "rerun": MutateRun(run=RUN, edits=(RerunFailed(),)),
    "rerun --from": MutateRun(run=RUN, edits=(Rerun(job="get"),)),
    "dlq replay": MutateRun(run=RUN, edits=(Rerun(job="load", only_if="FAILED"),)),
    "repair": RepairRun(run=RUN),
    "repair --start-over": RepairRun(run=RUN, start_over=True),
    "repair --latest": RepairRun(run=RUN, version=2),
}


@pytest.fixture(autouse=True)
def worker(machine):
    machine.join(slots=8)


@pytest.mark.parametrize("has_child", [False, True])
@pytest.mark.parametrize("way", WAYS)
def test_skipped_and_removed_jobs_stay_so(machine, way, has_child):
    jobs = [once("get"), once("load", "get"), once("mail", "load"), once("report", "load")]
    below = [once("archive", "mail")] * has_child
    save(machine, *jobs, *below)
    machine.do(SubmitSaved(run=RUN, name="etl"))
    machine.do(MutateRun(run=RUN, edits=(Skip(job="mail"),), by="ann"))
    change(machine, RUN, Add(jobs=(once("drop", "load"), once("vacuum", "drop"))))
    change(machine, RUN, Undo())
    play(machine, RUN, load=FAILS)
    jobs[2] = replace(jobs[2], env={"A": "1"})
    save(machine, *jobs, *below, bundle=NEW)
    for latest in False, True:
        [planned] = plan(machine, runs=(RUN,), latest=latest).runs
        assert {"mail", "drop", "vacuum"}.isdisjoint((*planned.jobs, *planned.following))
    machine.do(WAYS[way])
    assert machine.job(RUN, "drop").state == "SKIPPED"
    assert set(play(machine, RUN)) - {"get"} == {"load", "report"}
    assert (machine.run(RUN).state, machine.job(RUN, "mail").reason) == (
        "COMPLETED",
        "skipped by ann",
    )


def test_a_removal_includes_the_jobs_that_a_failure_has_skipped(machine):
    run = machine.submit([once("load")])
    change(machine, run, Add(jobs=(once("drop", "load"),)))
    play(machine, run, load=FAILS)
    change(machine, run, Undo())
    change(machine, run, RerunFailed())
    assert play(machine, run) == ["load"]


def test_a_rerun_passes_over_a_skipped_failure_to_what_follows(machine):
    run = machine.submit([once("load"), once("check", "load"), once("publish", "check")])
    play(machine, run, check=FAILS)
    change(machine, run, Skip(job="check"))
    assert play(machine, run) == ["publish"]
    change(machine, run, Rerun(job="load"))
    assert play(machine, run) == ["load", "publish"]
    assert list(machine.run(run).marks) == ["check"]


@pytest.mark.parametrize("way", ["retry", "rerun", "repair", "undo"])
def test_a_skipped_job_runs_once_it_is_named(machine, way):
    run = machine.submit([once("load"), once("mail", "load")])
    change(machine, run, Skip(job="mail"))
    play(machine, run)
    machine.do(
        {
            "retry": RetryJob(run=run, job="mail"),
            "rerun": MutateRun(run=run, edits=(Rerun(job="mail"),)),
            "repair": RepairRun(run=run, jobs=("mail",)),
            "undo": MutateRun(run=run, edits=(Undo(),)),
        }[way]
    )
    assert play(machine, run) == ["mail"]
    change(machine, run, Rerun(job="load"))
    assert play(machine, run) == ["load", "mail"]


def test_a_task_that_runs_again_chooses_its_branch_again(machine):
    run = machine.submit([once("choose"), once("mail", "choose")])
    machine.do(MutateRun(run=run, edits=(Skip(job="mail"),)), attempt=machine.assign(run, "choose"))
    machine.do(MutateRun(run=run, edits=(Cancel(job="choose"),)))
    change(machine, run, Rerun(job="choose"))
    assert play(machine, run) == ["choose", "mail"]


@pytest.mark.parametrize(
    ("items", "ran"), [(["a", "b"], ["each.0"]), (["a", "c"], ["each.0", "each.1"])]
)
def test_a_skip_belongs_to_its_item(machine, items, ran):
    run = machine.submit([once("list"), once("each", "list", foreach="outputs.list")])
    machine.run_job(run, "list", **out(["a", "b"]))
    tick(machine)
    machine.run_job(run, "each.0")
    machine.run_job(run, "each.1", 1)
    change(machine, run, Skip(job="each.1"))
    change(machine, run, Rerun(job="list"))
    assert sorted(play(machine, run, list=out(items))) == [*ran, "list"]
    assert machine.run(run).state == "COMPLETED"


def test_a_sub_run_with_a_skipped_job_is_not_replaced_unasked(machine):
    save(machine, once("load"), once("mail", "load"))
    run = machine.submit([JobSpec(id="child", type="pipeline", pipeline="etl")])
    tick(machine)
    below = subrun_of(machine.run(run), machine.job(run, "child"))
    change(machine, below, Skip(job="mail"))
    play(machine, below, load=FAILS)
    assert machine.refuse(RepairRun(run=run)) == "not_ready"


@pytest.mark.parametrize("budget", [None, BudgetSpec(jobs=9), BudgetSpec(jobs=2, on_limit="queue")])
@pytest.mark.parametrize("by", ["edit", "addition"])
def test_the_id_of_a_removed_job_can_be_used_again(machine, by, budget):
    run = machine.submit([once("get"), once("load", "get")], budget=budget)
    change(machine, run, Add(jobs=(once("fix", "get"), once("vacuum", "fix"))))
    change(machine, run, Undo())
    assert machine.refuse(AddJobs(run=run, jobs=(job("fix", "fix"),))) == "cycle"
    fix = once("fix", env={"A": "1"})
    if by == "edit":
        change(
            machine, run, Add(jobs=(fix,)), ChangeEdit(job="load", set=Fields(depends_on=("fix",)))
        )
    else:
        machine.do(AddJobs(run=run, jobs=(fix,)))
    machine.machine.restore(list(machine.machine.freeze()))
    assert decode_spec(machine.job(run, "fix")).env == {"A": "1"}
    assert machine.refuse(AddJobs(run=run, jobs=(fix,))) == "duplicate_job"
    if budget is None:
        assert sorted(play(machine, run)) == ["fix", "get", "load"]
