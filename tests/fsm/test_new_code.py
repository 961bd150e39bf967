"""A rerun with new code, runs on another run's results, and reconstructions."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.fsm.driver import MachineDriver, gate, job
from tests.fsm.test_inputs import cached, change, files, play, tick
from titan.api.code import GetCode
from titan.api.exec import Reconstruct
from titan.api.files import PublishCheckpoint
from titan.api.jobs import FinishAttempt, GetJob, ReleaseAttempt
from titan.api.mutations import ChangeEdit, Fields, MutateRun, Rerun, RerunFailed, UseCode
from titan.api.runs import AddJobs
from titan.api.steps import RecordStep
from titan.errors import UserError
from titan.fsm.queries.views import read
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state import lookups
from titan.master.dispatch.orders import run_message
from titan.spec import partial
from titan.spec.call_marks import BY_VALUE
from titan.spec.model import Call, PipelineSpec
from titan.spec.versions import needed_version

OLD, NEW, OTHER = "a" * 64, "b" * 64, "c" * 64
DEBUG = "r-" + "9" * 20
FAILS = {"exit_code": 1}


def order_of(machine, attempt):
    return run_message(machine.state, machine.state.attempts[attempt], epoch=1)


def start(machine, run, name):
    tick(machine)
    return order_of(machine, machine.assign(run, name))


def save_progress(machine, order, *, has_steps=False):
    manifest = files(machine, model="1")
    machine.do(
        PublishCheckpoint(attempt=order.attempt, manifest=manifest, taken_ms=1),
        attempt=order.attempt,
    )
    if has_steps:
        machine.do(RecordStep(key="k", name="s", work="f", value=b"1"), attempt=order.attempt)


def fail(machine, order):
    machine.do(FinishAttempt(attempt=order.attempt, exit_code=1))


def recode(machine, run, *jobs, bundle=NEW, rerun=None):
    change(machine, run, UseCode(bundle=bundle, jobs=jobs), rerun or RerunFailed())


@pytest.fixture(autouse=True)
def worker(machine):
    machine.join(slots=8)


def test_failed_and_later_jobs_get_the_code_and_each_attempt_records_its_own(machine):
    run = machine.submit([job("a"), job("b", "a", retries=0), job("c", "b")], bundle=OLD)
    play(machine, run, b=FAILS)
    recode(machine, run)
    assert start(machine, run, "b").bundle == NEW
    assert read(machine.state, GetJob(run=run, job="b")).code == (OLD, NEW)
    machine.do(FinishAttempt(attempt=machine.job(run, "b").live, exit_code=0))
    assert play(machine, run) == ["c"]
    assert [read(machine.state, GetJob(run=run, job=one)).code for one in "ac"] == [(OLD,), (NEW,)]
    assert {OLD, NEW} <= machine.state.blob_refs.keys()


@pytest.mark.parametrize("has_steps", [False, True])
@pytest.mark.parametrize("bundle", [OLD, NEW])
def test_a_checkpoint_survives_new_code(machine, bundle, has_steps):
    run = machine.submit([job("a", retries=0)], bundle=OLD)
    save_progress(machine, first := start(machine, run, "a"), has_steps=has_steps)
    fail(machine, first)
    recode(machine, run, bundle=bundle)
    assert start(machine, run, "a").checkpoint is not None
    assert ("a" in machine.state.steps.get(run, {})) is has_steps


def test_a_job_in_progress_keeps_its_code_until_it_is_rerun(machine):
    run = machine.submit([job("long", retries=0), job("bad", retries=0)], bundle=OLD)
    first = start(machine, run, "long")
    fail(machine, start(machine, run, "bad"))
    recode(machine, run)
    assert order_of(machine, first.attempt).bundle == OLD  # as sent again after a failover
    save_progress(machine, first)
    machine.do(ReleaseAttempt(attempt=first.attempt, cause="lost"))
    second = start(machine, run, "long")
    assert (second.bundle, second.checkpoint is not None) == (OLD, True)
    fail(machine, second)
    change(machine, run, RerunFailed())
    third = start(machine, run, "long")
    assert (third.bundle, third.checkpoint) == (NEW, second.checkpoint)


def test_an_attempt_that_never_started_does_not_hold_the_old_code(machine):
    run = machine.submit([job("queued"), job("bad", retries=0)], bundle=OLD)
    machine.do(ReleaseAttempt(attempt=start(machine, run, "queued").attempt, cause="retracted"))
    fail(machine, start(machine, run, "bad"))
    recode(machine, run)
    assert start(machine, run, "queued").bundle == NEW


def test_results_are_cached_under_the_code_that_made_them(machine):
    jobs = [cached("running"), cached("bad", retries=0)]
    run = machine.submit(jobs, bundle=OLD)
    running = start(machine, run, "running")
    fail(machine, start(machine, run, "bad"))
    recode(machine, run)
    machine.do(FinishAttempt(attempt=running.attempt, exit_code=0))
    play(machine, run)
    assert play(machine, machine.submit(jobs, bundle=NEW)) == ["running"]
    assert play(machine, machine.submit(jobs, bundle=OLD)) == ["bad"]


def test_calls_that_a_task_added_follow_the_code_and_other_bundles_do_not(machine):
    def call(name, **fields):
        return job(name, argv=(), call=Call("m", "f"), retries=0, **fields)

    run = machine.submit([call("top")], bundle=OLD)
    top = start(machine, run, "top")
    children = (call("done", bundle=OLD), call("bad", bundle=OLD), call("own", bundle=OTHER))
    machine.do(AddJobs(run=run, jobs=children), attempt=top.attempt)
    play(machine, run, bad=FAILS, own=FAILS)
    fail(machine, top)
    assert list(read(machine.state, GetCode(run=run, with_jobs=True)).unaffected) == ["own"]
    recode(machine, run)
    top = start(machine, run, "top")
    machine.do(AddJobs(run=run, jobs=(call("done", bundle=NEW),)), attempt=top.attempt)
    assert [start(machine, run, one).bundle for one in ("done", "bad", "own")] == [NEW, NEW, OTHER]


def test_a_new_declaration_reaches_instances_and_keeps_other_edits(machine):
    each = job("each", foreach_items=b"[1, 2]", retries=0)
    run = machine.submit([each, job("last", "each")], bundle=OLD)
    change(machine, run, ChangeEdit(job="last", set=Fields(priority=9)))
    play(machine, run, each=FAILS)
    new = (replace(each, argv=(b"new",), env={"A": "b"}), job("last", "each", argv=(b"new",)))
    recode(machine, run, *new)
    spec = start(machine, run, "each.1").spec
    assert (spec.argv, spec.env["A"], spec.env["TITAN_ITEM"]) == ((b"new",), "b", "2")
    last = decode_spec(machine.job(run, "last"))
    assert (last.argv, last.priority) == ((b"new",), 9)
    assert read(machine.state, GetCode(run=run, with_jobs=True)).jobs == new


@pytest.mark.parametrize(
    ("changed", "code"),
    [
        (job("bad", "running", retries=0), "invalid"),
        (gate("ask", hitl_message="other"), "invalid"),
        (job("running", argv=(b"new",)), "already_started"),
        (job("unknown"), "unknown_job"),
        (job("bad", secrets={"T": "${{ secrets.T }}"}), "secret_unavailable"),
    ],
)
def test_a_declaration_that_cannot_take_effect_changes_nothing(machine, changed, code):
    run = machine.submit([job("running"), job("bad", retries=0), gate("ask")], bundle=OLD)
    start(machine, run, "running")
    fail(machine, start(machine, run, "bad"))
    edits = (UseCode(bundle=NEW, jobs=(changed,)), RerunFailed())
    assert machine.refuse(MutateRun(run=run, edits=edits)) == code
    assert (machine.run(run).bundle, machine.job(run, "bad").state) == (OLD, "FAILED")


def test_a_pickled_function_cannot_get_new_code(machine):
    call = Call(BY_VALUE, "f", serializer="pickle")
    run = machine.submit([job("a", argv=(), call=call, retries=0)], bundle=OLD)
    play(machine, run, a=FAILS)
    assert (
        machine.refuse(MutateRun(run=run, edits=(UseCode(bundle=NEW), Rerun(job="a")))) == "invalid"
    )


def test_new_code_needs_a_rerun_and_version_7(machine):
    alone = MutateRun(run=machine.submit([job("a")], bundle=OLD), edits=(UseCode(bundle=NEW),))
    assert machine.refuse(alone) == "invalid"
    assert needed_version(alone) == 7


# --- single jobs --------------------------------------------------------------------------------------

PIPELINE = PipelineSpec(
    name="p",
    jobs=(
        job("get"),
        gate("ask", "get"),
        job("each", "ask", foreach="outputs.get"),
        job("after", "each", foreach_of="each", expressions=True),
        job("never", "get", when="1 == 2"),
        job(
            "use",
            *("after", "never"),
            trigger="none_failed",
            args=(b"${{ outputs.after }} ${{ states.never }}",),
            expressions=True,
            artifacts_in=("get:raw",),
            retries=0,
        ),
        job("report", "use"),
    ),
)


def failed_run(machine: MachineDriver) -> str:
    run = machine.submit(PIPELINE.jobs, bundle=OLD)
    get = {"output": b"[1, 2]", "artifacts": files(machine, raw="x")}
    play(machine, run, get=get, after={"output": b"7"}, use=FAILS)
    assert machine.job(run, "use").state == "FAILED"
    return run


def test_a_single_job_gets_what_it_got_in_the_earlier_run(machine):
    earlier = failed_run(machine)
    run = machine.submit(partial.only(PIPELINE, ["use"], inputs_from=earlier).jobs, bundle=NEW)
    order = start(machine, run, "use")
    assert order.spec.args == (b"[7,7] SKIPPED",)
    assert order.inputs == {"get": machine.state.artifacts[earlier]["get"]}
    assert [one.id for one in machine.run(run).jobs.values() if one.attempts] == ["use"]
    assert "report" not in machine.run(run).jobs


def test_results_are_not_taken_from_another_namespace(machine):
    earlier = failed_run(machine)
    lookups.forget_run(machine.state.named_runs, machine.run(earlier))
    machine.run(earlier).namespace = "other"
    lookups.remember_run(machine.state.named_runs, machine.run(earlier))
    machine.state.namespaces["other"] = 1
    run = machine.submit([job("get", result_from=earlier)])
    tick(machine)
    assert (machine.job(run, "get").state, machine.job(run, "get").output) == ("FAILED", b"")


def test_a_selection_that_would_use_a_stale_result_is_refused():
    with pytest.raises(UserError, match="'use' lies between"):
        partial.only(PIPELINE, ["never", "report"], inputs_from=DEBUG)
    with pytest.raises(UserError, match="has to run first"):
        partial.only(PIPELINE, ["use"], inputs_from="")


# --- reconstructions ----------------------------------------------------------------------------------


def test_a_reconstruction_gets_the_order_of_the_original_and_leaves_it_alone(machine):
    earlier = failed_run(machine)
    for _ in range(2):
        assert machine.do(Reconstruct(run=earlier, job="use", debug_run=DEBUG)) == DEBUG
    order = start(machine, DEBUG, "use-debug")
    assert (order.run, order.bundle, order.spec.interactive) == (DEBUG, OLD, True)
    assert (order.spec.args, list(order.inputs)) == ((b"[7,7] SKIPPED",), ["get"])
    machine.do(FinishAttempt(attempt=order.attempt, exit_code=0))
    assert (machine.job(earlier, "use").state, machine.job(earlier, "use").attempts) == (
        "FAILED",
        1,
    )
    assert machine.refuse(Reconstruct(run=earlier, job="get", debug_run=DEBUG)) == "invalid"
    assert (
        machine.refuse(Reconstruct(run=earlier, job="ask", debug_run=DEBUG[:-1] + "8"))
        == "not_ready"
    )
