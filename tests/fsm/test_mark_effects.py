"""What a mark means beyond its job's children: for triggers, for what tasks start, and for `failures`."""

from __future__ import annotations

import pytest

from tests.fsm.driver import call, job
from tests.fsm.test_inputs import begin, cached, out, play, tick
from tests.fsm.test_repairs import FAILS, NEW, OLD, once, repair, save
from titan.api.cache import BundleScan, RecordScan
from titan.api.jobs import FinishAttempt
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.repairs import RepairRun
from titan.api.runs import AddJobs, SubmitRun
from titan.api.triggers import PauseTrigger, SetTriggers
from titan.master.duties.event_triggers import command_for
from titan.spec import triggers
from titan.spec.model import Input


@pytest.fixture(autouse=True)
def worker(machine):
    machine.join(slots=8)


def start(machine, name="etl", **fields):
    run = machine.do(SubmitSaved(run=f"m{len(machine.log)}", name=name, **fields))
    tick(machine)
    return run


def follow(machine, name, above, **declared):
    machine.do(SavePipeline(name=name, jobs=(cached("copy"),), inputs={"n": Input(default="")}))
    found = triggers.read({"t": {"pipeline": above, **declared}})
    machine.do(SetTriggers(pipeline=name, triggers=found))
    return machine.state.triggers[f"{name}.t"]


def fire(machine, trigger, run):
    outcome, started, why, _ = machine.do(command_for(machine.state, trigger, run))
    return outcome, started or why


@pytest.mark.parametrize("action", ["skip", "succeed"])
@pytest.mark.parametrize("is_repeated", [False, True])
def test_what_a_marked_run_triggers_does_not_enter_the_cache(machine, action, is_repeated):
    save(machine, once("load"))
    chain = [follow(machine, "b", "etl"), follow(machine, "c", "b")]

    def below(run):
        for trigger in chain:
            run = fire(machine, trigger, run)[1]
            yield bool(play(machine, run))
            if is_repeated:
                play(machine, start(machine, trigger.pipeline, rerun_of=run))

    marked = start(machine)
    play(machine, marked, load=FAILS)
    repair(machine, marked, action)
    assert list(below(marked)) == [True, True]
    for has_run in (True, False):
        clean = start(machine)
        play(machine, clean)
        assert list(below(clean)) == [has_run] * 2


@pytest.mark.parametrize("is_own_run", [False, True])
def test_what_a_task_below_a_mark_starts_does_not_enter_the_cache(machine, is_own_run):
    def has_run(**endings):
        run = inner = machine.submit([once("load"), job("task", "load")])
        machine.run_job(run, "load", **endings)
        if endings:
            repair(machine, run, "succeed")
        attempt = begin(machine, run, "task")
        if is_own_run:
            inner = f"in-{run}"
            machine.do(SubmitRun(run=inner, name="in", jobs=(cached("sum"),)), attempt=attempt)
        else:
            machine.do(AddJobs(run=run, jobs=(cached("sum"),)), attempt=attempt)
        ran = play(machine, inner)
        machine.do(FinishAttempt(attempt=attempt, exit_code=0))
        return ran == ["sum"]

    assert [has_run(**FAILS), has_run(), has_run()] == [True, True, False]


READS = {"with": {"n": "${{ get(event.outputs, 'load', 0) }}"}}


@pytest.mark.parametrize("action", ["skip", "succeed"])
@pytest.mark.parametrize(
    ("declared", "is_needed"),
    [
        (READS, True),
        ({"with": {"n": "${{ event }}"}}, True),
        ({"when": "event.outputs.load > 0"}, True),
        ({"with": {"n": "${{ event.outputs.other }} ${{ event.run }}"}}, False),
        ({"when": "event.state == 'FAILED'", **READS}, False),
        ({"when": "event.state == 'COMPLETED'", **READS}, True),
    ],
)
def test_an_output_that_a_trigger_reads_is_needed(machine, action, declared, is_needed):
    save(machine, once("load"), job("other"), job("last", "load"))
    follow(machine, "b", "et*", **declared)
    run = start(machine)
    play(machine, run, load=FAILS, other=out(1))
    outcome = machine.apply(RepairRun(run=run, action=action))
    assert getattr(outcome, "code", "") == ("result_needed" if is_needed else "")
    if is_needed:
        assert all(name in outcome.why for name in ("'load'", "'b.t'"))
        machine.do(PauseTrigger(name="b.t", is_paused=True))
        machine.do(RepairRun(run=run, action=action))


@pytest.mark.parametrize(("part", "code"), [("us", "result_needed"), ("eu", "")])
def test_a_trigger_may_need_the_output_of_a_job_in_a_sub_run(machine, part, code):
    machine.do(SavePipeline(name="inner", jobs=(once("eu"), once("us"))))
    save(machine, call("s", "inner"))
    follow(machine, "b", "etl", when=f"get(event.outputs.s, '{part}', 0) > 0")
    inner = machine.view(start(machine), "s").subrun
    play(machine, inner, us=FAILS)
    assert getattr(machine.apply(RepairRun(run=inner, action="succeed")), "code", "") == code


@pytest.mark.parametrize("declared", [READS, {"when": "get(event.outputs, 'load', 0) > 0"}])
def test_a_trigger_that_comes_after_the_mark_fails(machine, declared):
    save(machine, once("load"), job("last", "load"))
    run = start(machine)
    play(machine, run, load=FAILS)
    repair(machine, run, "succeed")
    trigger = follow(machine, "b", "etl", **declared)
    play(machine, run)
    outcome, why = fire(machine, trigger, run)
    assert (outcome, "'load'" in why) == ("failed", True)


def test_failures_lists_the_items_that_a_person_has_skipped(machine):
    run = machine.submit([
        once("a", foreach_items=b'["x","y","z"]', when="item != 'z'"),
        job("b", "a", foreach_of="a", expressions=True),
        job("c", "b", when="failures.a == ['x'] and failures.b == ['x']", expressions=True),
    ])  # fmt: skip
    tick(machine)
    machine.run_job(run, "a.0", **FAILS)
    play(machine, run)
    repair(machine, run, "skip")
    assert play(machine, run) == ["c"]


@pytest.mark.parametrize("way", ["marked", "other code"])
def test_a_job_below_a_result_from_an_exceptional_run_does_not_enter_the_cache(machine, way):
    first = machine.submit([once("load"), job("count", "load")], bundle=OLD)
    play(machine, first, count=out(1), **{"load": FAILS} if way == "marked" else {})
    if way == "marked":
        repair(machine, first, "succeed")
        play(machine, first, count=out(1))
    bundle = OLD if way == "marked" else NEW
    for fields in ({"result_from": first}, {}):
        run = machine.submit([job("count", **fields), cached("sum", "count")], bundle=bundle)
        assert "sum" in scanned(machine, run, count=out(1))


def test_a_job_below_a_sub_run_with_kept_results_does_not_enter_the_cache(machine):
    save(machine, once("load"), once("count", "load"))
    jobs = [call("s", "etl"), cached("sum", "s")]

    def begin_both():
        run = machine.submit(jobs)
        tick(machine)
        return run, machine.view(run, "s").subrun

    run, inner = begin_both()
    play(machine, inner, count=FAILS)
    save(machine, once("load"), once("count", "load"), bundle=NEW)
    repair(machine, inner, version=2, keep_completed=True)
    play(machine, inner, count=out(1))
    repair(machine, run)
    assert play(machine, run) == ["sum"]
    run, inner = begin_both()
    play(machine, inner, count=out(1))
    assert play(machine, run) == ["sum"]


def scanned(machine, run, **endings):
    ran = play(machine, run, **endings)
    for key in list(machine.state.scans):
        machine.do(RecordScan(key=key, scan=BundleScan(files=b"same", reads_scheduled_time=False)))
    return ran + play(machine, run, **endings)
