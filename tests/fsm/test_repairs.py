"""Repairs: marks, the latest version, selections and their previews."""

from __future__ import annotations

import pytest

from tests.fsm.driver import MachineDriver, call, gate, job
from tests.fsm.logs import steps_at_most
from tests.fsm.test_inputs import cached, change, files, out, play, tick
from tests.fsm.test_run_dates import by_key_alone
from titan.api.cache import BundleScan, RecordScan
from titan.api.cluster import ListOrders
from titan.api.gates import DecideGate
from titan.api.mutations import Add, GetGraph, ListRevisions, MutateRun, Skip, Undo
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.repairs import PlanRepair, Repair, Repaired, RepairRun
from titan.api.runs import RetryJob
from titan.api.security import TrustRoot
from titan.api.triggers import SetTriggers
from titan.errors import UserError
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.queries.views import read
from titan.fsm.rules.retry_policy import decode_spec
from titan.master.dispatch.orders import run_message
from titan.spec.model import Call, Concurrency, Input
from titan.spec.triggers import PIPELINE, TriggerSpec

OLD, NEW = "a" * 64, "b" * 64
FAILS = {"exit_code": 1}


@pytest.fixture(autouse=True)
def worker(machine):
    machine.join(slots=8)


def once(name, *parents, **fields):
    return job(name, *parents, retries=0, **fields)


def failed(machine, jobs, **endings):
    run = machine.submit(jobs)
    play(machine, run, **endings or {"a": FAILS})
    return run


def repair(machine, run, action="rerun", *jobs, **fields):
    done = Repaired(*machine.do(RepairRun(run=run, action=action, jobs=jobs, by="ann", **fields)))
    tick(machine)
    return done


def plan(machine, **fields):
    return read(machine.state, PlanRepair(repair=Repair(**fields)))


def save(machine, *jobs, bundle=OLD, **fields):
    return machine.do(SavePipeline(name="etl", jobs=jobs, bundle=bundle, **fields))


def night(machine, day, *, fails="load", **fields):
    run = f"r-1{day:019d}"
    machine.do(SubmitSaved(run=run, name="etl", date=f"2026-12-{day:02d}", **fields))
    play(machine, run, **{fails: FAILS})
    return run


ETL = (once("get"), once("load", "get"), once("report", "load"))

# --- marks ---


def test_what_follows_a_failed_job_runs_once_that_is_skipped(machine):
    run = failed(machine, [job("a", retries=0), job("b", "a"), job("c", "b")])
    change(machine, run, Skip(job="a"))
    assert play(machine, run) == ["b", "c"]
    assert machine.states(run) == {"a": "SKIPPED", "b": "COMPLETED", "c": "COMPLETED"}
    assert not machine.state.dead


def test_a_cluster_of_version_7_still_refuses_to_skip_a_failed_job():
    machine = MachineDriver(version=7)
    run = failed(machine, [once("a")])
    assert machine.refuse(MutateRun(run=run, edits=(Skip(job="a"),))) == "already_over"


@pytest.mark.parametrize("steps", [0, 2])
def test_skipped_items_are_left_out_of_later_stages_and_the_rest_is_kept(machine, steps):
    run = machine.submit([
        once("a", foreach_items=b'["x","y","z"]'),
        job("b", "a", foreach_of="a", expressions=True),
        job("c", "b", when="len(outputs.a) == 3"),
    ])  # fmt: skip
    tick(machine)
    for name, ending in (("a.0", FAILS), ("a.1", out(1)), ("a.2", FAILS)):
        machine.run_job(run, name, **ending)
    play(machine, run)
    assert plan(machine, runs=(run,), action="skip", items=("z",)).runs[0].jobs == ["a.2"]
    with steps_at_most(steps):
        assert repair(machine, run, "skip").jobs == ["a.0", "a.2"]
    assert play(machine, run) == ["c"]
    assert machine.job(run, "a").output == b"[null,1,null]"
    assert machine.run(run).state == "COMPLETED"


def test_a_mark_says_who_when_and_why_until_the_job_really_runs(machine):
    run = failed(machine, [once("a"), job("b", "a")])
    at_ms = machine.now_ms
    machine.do(RepairRun(run=run, action="succeed", by="ann", note="by hand"), who="cli ann")
    view = machine.view(run, "a")
    assert (view.state, view.mark.by, view.mark.at_ms) == ("COMPLETED", "ann", at_ms)
    assert "by ann" in view.reason
    assert "by hand" in view.reason
    assert read(machine.state, GetGraph(run=run)).jobs[0].mark == view.mark
    assert read(machine.state, ListRevisions(run=run))[0].edits == ["marked as succeeded a"]
    assert [one.action for one in read(machine.state, ListOrders())] == ["run.repair"]
    assert (play(machine, run), machine.run_view(run).marked) == (["b"], 1)
    machine.do(RetryJob(run=run, job="a"))
    assert (play(machine, run), machine.run_view(run).marked) == (["a", "b"], 0)


def test_undoing_a_mark_reruns_the_job(machine):
    run = failed(machine, [once("a")])
    repair(machine, run, "succeed")
    change(machine, run, Undo())
    assert play(machine, run) == ["a"]


@pytest.mark.parametrize("action", ["skip", "succeed"])
@pytest.mark.parametrize("is_inside", [False, True])
def test_nothing_below_a_mark_enters_the_cache(machine, action, is_inside):
    save(machine, once("a"))
    first = call("a", "etl") if is_inside else once("a")
    jobs = [first, job("b", "a"), cached("c", "b"), cached("other")]

    def play_all(**endings):
        run = machine.submit(jobs)
        tick(machine)
        inner = machine.view(run, "a").subrun or run
        machine.run_job(inner, "a", **endings)
        return run, inner

    run, inner = play_all(**FAILS)
    play(machine, run)
    repair(machine, inner, action)
    if is_inside:
        repair(machine, run)
        assert machine.view(run, "a").mark.source == f"{inner}/a"
    assert play(machine, run, b=out("same")) == ["b", "c"]
    assert play(machine, play_all()[0], b=out("same")) == ["b", "c"]


@pytest.mark.parametrize("action", ["skip", "succeed"])
@pytest.mark.parametrize(
    "reader",
    [
        job("c", "b", when="outputs.a.ok"),
        job("c", "b", args=(b"${{ outputs.a }}",), expressions=True),
        job("c", "b", artifacts_in=("a:data.csv",)),
        job("c", "a", argv=(), call=Call(module="m", name="f", inputs=("a",))),
    ],
)
def test_a_job_whose_result_is_needed_is_refused_by_name(machine, action, reader):
    run = failed(machine, [once("a", artifacts_out=("data.csv",)), job("b", "a"), reader])
    refusal = machine.apply(RepairRun(run=run, action=action))
    assert refusal.code == "result_needed"
    assert "'a'" in refusal.why
    assert "'c'" in refusal.why


def nested(machine, way, text):
    """A run whose job `total` reads the sub-run `s`, and the innermost run, in which `us` waits."""
    save(machine, once("eu"), once("us"))
    machine.do(SavePipeline(name="middle", jobs=(call("m", "etl"),)))
    above = call("s", "middle" if way == "deep" else "etl")
    inner = run = machine.submit([above, job("total", "s", when=text)])
    for name in ["s", "m"] if way == "deep" else ["s"]:
        tick(machine)
        inner = machine.view(inner, name).subrun
    machine.run_job(inner, "eu", output=b"5")
    return run, inner


@pytest.mark.parametrize("action", ["skip", "succeed", "skip early"])
@pytest.mark.parametrize(
    ("way", "text", "is_needed"),
    [
        ("plain", "len(outputs.s) > 0", True),
        ("plain", "outputs.s.us > 0", True),
        ("plain", "get(outputs.s, 'us', 0) > 0", True),
        ("deep", "len(outputs.s.m) > 0", True),
        ("plain", "outputs.s.eu > 0", False),
        ("plain", "get(outputs.s, 'eu', 0) > 0", False),
        ("deep", "outputs.s.m['eu'] > 0", False),
    ],
)
def test_an_output_that_an_enclosing_run_reads_is_needed(machine, action, way, text, is_needed):
    run, inner = nested(machine, way, text)
    if action != "skip early":
        machine.run_job(inner, "us", **FAILS)
        tick(machine)
    command = RepairRun(run=inner, action=action.split()[0], jobs=("us",))
    if is_needed:
        refusal = machine.apply(command)
        assert getattr(refusal, "code", "") == "result_needed"
        assert all(name in refusal.why for name in ("'us'", "'total'", run))
        return
    machine.do(command)
    tick(machine)
    if way != "deep":
        if action != "skip early":
            repair(machine, run)
        assert play(machine, run) == ["total"]


def test_an_item_of_a_subrun_can_be_skipped_but_not_marked_for_an_enclosing_reader(machine):
    save(machine, once("each", foreach_items=b"[1]"))
    run = machine.submit([call("s", "etl"), job("total", "s", when="len(outputs.s.each) > 0")])
    tick(machine)
    inner = machine.view(run, "s").subrun
    play(machine, inner, each=FAILS)
    assert [one.run for one in plan(machine, pipeline="etl").left_out] == [inner]
    assert machine.refuse(RepairRun(run=inner, action="succeed")) == "result_needed"
    repair(machine, inner, "skip")
    repair(machine, run)
    assert play(machine, run) == ["total"]


@pytest.mark.parametrize("way", ["added", "added above", "taken"])
def test_a_reader_that_comes_after_the_mark_fails(machine, way):
    run, inner = nested(machine, "plain", "outputs.s.eu > 0")
    machine.run_job(inner, "us", **FAILS)
    tick(machine)
    repair(machine, inner, "succeed")
    if way == "taken":
        run = machine.submit([job("us", result_from=inner), job("c", "us", when="not outputs.us")])
    else:
        run, source = (inner, "us") if way == "added" else (run, "s")
        if way == "added above":
            repair(machine, run)
        reader = job("c", source, when=f"outputs.{source} != 1")
        machine.do(MutateRun(run=run, edits=(Add(jobs=(reader,)),)))
    play(machine, run)
    assert machine.view(run, "c").state == "FAILED"
    assert "'us'" in machine.view(run, "c").reason


def test_a_job_that_left_its_files_can_be_marked_as_succeeded_and_hands_them_on(machine):
    run = machine.submit([once("a", artifacts_out=("x",)), job("b", "a", artifacts_in=("a:x",))])
    machine.run_job(run, "a", exit_code=1, artifacts=files(machine, x="1"))
    assert machine.refuse(RepairRun(run=run, action="skip")) == "result_needed"
    repair(machine, run, "succeed")
    attempt = machine.state.attempts[machine.assign(run, "b")]
    assert run_message(machine.state, attempt, epoch=1).inputs["a"].count == 1


def test_no_mark_leads_around_a_gate(machine):
    run = machine.submit([gate("g"), job("a", "g"), job("b", "a")])
    tick(machine)
    machine.do(DecideGate(run=run, gate="g", decision="reject", by="bob"))
    for action in ("skip", "succeed"):
        assert machine.refuse(RepairRun(run=run, action=action)) == "cannot_mark"
        assert machine.refuse(RepairRun(run=run, action=action, jobs=("a",))) == "already_over"


@pytest.mark.parametrize("action", ["rerun", "skip", "succeed"])
def test_a_repaired_run_fires_its_triggers_again(machine, action):
    save(machine, once("load"))
    machine.do(SavePipeline(name="next", jobs=(job("a"),)))
    machine.do(SetTriggers(pipeline="next", triggers={"t": TriggerSpec(on=PIPELINE, what="etl")}))
    run = night(machine, 1)
    [trigger] = machine.state.triggers.values()
    before = trigger.waiting[run].at
    repair(machine, run, action)
    play(machine, run)
    assert (machine.run(run).state, trigger.waiting[run].at > before) == ("COMPLETED", True)


# --- the latest version ---


def test_the_latest_code_runs_every_job_that_ran_other_code(machine):
    save(machine, *ETL, inputs={"p": Input(default="1")})
    run = night(machine, 1, parameters={"p": "own"})
    save(machine, *ETL, bundle=NEW, inputs={"p": Input(default="2")})
    assert machine.run_view(run).latest_version == 2
    done = repair(machine, run, version=2)
    assert (done.version_before, done.version, done.jobs) == (1, 2, ["get", "load"])
    assert play(machine, run) == ["get", "load", "report"]
    assert [machine.view(run, one.id).code[-1] for one in ETL] == [NEW] * 3
    view = machine.run_view(run)
    assert (view.pipeline_version, view.date, view.parameters) == (2, "2026-12-01", {"p": "own"})


def test_a_changed_definition_reruns_that_job_and_no_earlier_one(machine):
    save(machine, *ETL)
    run = night(machine, 1, fails="report")
    save(machine, ETL[0], once("load", "get", argv=(b"fixed",)), ETL[2])
    repair(machine, run, version=2, keep_completed=True)
    assert play(machine, run) == ["load", "report"]
    assert decode_spec(machine.job(run, "load")).argv == (b"fixed",)


def test_nothing_below_a_result_of_older_code_enters_the_cache(machine, monkeypatch):
    by_key_alone(monkeypatch)

    def scan_and_play(run, **endings):
        ran = play(machine, run, **endings)
        for key in list(machine.state.scans):
            machine.do(RecordScan(key=key, scan=BundleScan()))
        return ran + play(machine, run, **endings)

    jobs = (once("get"), cached("load", "get", retries=0))
    save(machine, *jobs)
    run = night(machine, 1)
    scan_and_play(run, load=FAILS)
    save(machine, *jobs, bundle=NEW)
    repair(machine, run, version=2, keep_completed=True)
    assert scan_and_play(run) == ["load"]
    for number, ran in enumerate((["get", "load"], ["get"])):
        again = f"r-2{number:019d}"
        machine.do(SubmitSaved(run=again, name="etl", date="2026-12-01"))
        assert scan_and_play(again) == ran


def test_results_of_older_code_are_kept_only_on_request_and_say_so(machine):
    jobs = (once("get", foreach_items=b"[1,2]"), *ETL[1:])
    save(machine, *jobs)
    run = night(machine, 1)
    save(machine, *jobs, bundle=NEW)
    assert repair(machine, run, version=2, keep_completed=True).kept == ["get.0", "get.1"]
    assert play(machine, run) == ["load", "report"]
    assert machine.view(run, "get.0").reason == "result of version 1"
    repair(machine, run, version=2)
    assert sorted(play(machine, run)) == ["get.0", "get.1", "load", "report"]
    assert machine.run_view(run).kept == 0


@pytest.mark.parametrize(
    ("jobs", "inputs"),
    [
        ((*ETL, once("more", "load")), {}),
        (ETL[:2], {}),
        ((*ETL[:2], once("report", "get")), {}),
        (ETL, {"added": Input(default="1")}),
    ],
)
def test_another_graph_replaces_the_run_once(machine, jobs, inputs):
    save(machine, *ETL, inputs={"p": Input(default="own")})
    run = night(machine, 1, parameters={"p": "own"})
    save(machine, *jobs, inputs={"p": Input(default="new"), **inputs})
    assert machine.refuse(RepairRun(run=run, version=2, keep_completed=True)) == "needs_new_run"
    new = machine.run_view(repair(machine, run, version=2).new_run)
    assert (new.pipeline_version, new.date, new.origin_name) == (2, "2026-12-01", run)
    assert new.parameters["p"] == "own"
    assert play(machine, new.id) == [one.id for one in jobs]
    assert machine.refuse(RepairRun(run=run, version=2)) == "run_replaced"
    assert plan(machine, pipeline="etl").runs == []


def test_the_latest_version_is_refused_where_it_cannot_be_used(machine):
    save(machine, *ETL)
    live, unsaved = "r-" + "7" * 20, failed(machine, [once("a")])
    machine.do(SubmitSaved(run=live, name="etl"))
    run = night(machine, 1)
    save(machine, *ETL, bundle=NEW)
    assert machine.refuse(RepairRun(run=live, version=2)) == "not_over"
    save(machine, *ETL, inputs={"needed": Input(required=True)})
    found = plan(machine, runs=(unsaved, run, "r-gone"), latest=True)
    assert [one.refused for one in found.refused] == [
        *("not_saved", "invalid_parameters", "unknown_run")
    ]


# --- many runs ---


def test_filters_select_failed_runs_by_date_and_the_preview_is_what_happens(machine):
    save(machine, *ETL, concurrency=(Concurrency(limit=1, on_limit="cancel_oldest"),))
    runs = {day: night(machine, day, fails="load" if day != 2 else "none") for day in (3, 1, 2, 4)}
    with pytest.raises(UserError):
        plan(machine)
    found = plan(machine, pipeline="etl", dates="2026-12-01..2026-12-03")
    assert [(one.run, one.jobs, one.following) for one in found.runs] == [
        (runs[day], ["load"], ["report"]) for day in (1, 3)
    ]
    for one in found.runs:
        repair(machine, one.run, if_revision=one.revision)
        assert (
            machine.refuse(RepairRun(run=one.run, if_revision=one.revision)) == "revision_changed"
        )
    assert [machine.view(runs[day], "load").state for day in (1, 3)] == ["PENDING"] * 2
    assert "concurrency" in machine.view(runs[3], "load").reason
    active = plan(machine, pipeline="etl", action="cancel")
    assert [repair(machine, one.run, "cancel").jobs for one in active.runs] == [
        ["load", "report"]
    ] * 2


def test_filters_leave_out_a_failed_run_whose_date_was_run_again(machine):
    save(machine, *ETL, inputs={"region": Input(default="eu")})
    first = night(machine, 1)
    other = night(machine, 2, parameters={"region": "us"})
    for day in (1, 2):
        machine.do(SubmitSaved(run=f"r-again{day}", name="etl", date=f"2026-12-0{day}"))
    found = plan(machine, pipeline="etl")
    assert found.runs == []
    assert [(one.run, one.parameters) for one in found.left_out] == [
        (first, {}),
        (other, {"region": "us"}),
    ]


def test_a_repeated_request_has_no_second_effect_even_if_the_run_failed_again(machine):
    run = failed(machine, [once("a")])
    first = machine.do(RepairRun(run=run), client="c", request=1)
    play(machine, run, a=FAILS)
    machine.machine.restore(list(machine.machine.freeze()))
    assert machine.do(RepairRun(run=run), client="c", request=1) == first
    assert machine.run(run).state == "FAILED"


def test_new_code_runs_with_the_rights_of_its_saver_and_of_who_repairs(machine):
    machine.do(TrustRoot(digest="ca", certificate=b"PEM", issues=True))
    save(machine, *ETL, owner="olga")
    run = night(machine, 1, owner="olga")
    save(machine, *ETL, bundle=NEW, owner="dan")
    repair(machine, run, version=2)
    assert [one.name for one in machine.job(run, "load").authors] == ["olga", "dan", "ann"]


def test_a_repair_stays_in_its_namespace(machine):
    save(machine, *ETL)
    run = night(machine, 1)
    machine.do(SavePipeline(name="etl", jobs=ETL), namespace="other")
    assert machine.refuse(RepairRun(run=run), namespace="other") == "unknown_run"
    query = PlanRepair(repair=Repair(pipeline="etl"))
    assert read(seen_from(machine.state, "other"), query).runs == []
