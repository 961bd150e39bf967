"""Repairs of scheduled dates: which runs still count, and which parameters they get."""

from __future__ import annotations

import zlib

import pytest

from tests.fsm.driver import chain, job
from tests.fsm.test_inputs import play, tick
from tests.fsm.test_repairs import FAILS, once, plan, repair
from tests.reference.dates import DAYS, Dated
from titan.api.attention import GetAttention
from titan.api.cache import BundleScan, RecordScan
from titan.api.mutations import ListDead
from titan.api.pipelines import SavePipeline
from titan.api.repairs import PlanRepair, Repair
from titan.api.runs import GetRun, SubmitRun
from titan.api.schedules import DeleteSchedule, GetSchedule, SetSchedule
from titan.errors import Conflict, NotFound
from titan.fsm.queries.views import read
from titan.fsm.schedules.views import get_schedule
from titan.master.http.redeploy import command_to_repeat
from titan.spec.model import Input, ScheduleSpec

DAY = DAYS[0]


@pytest.fixture
def dated():
    return Dated()


def save(dated, rate="1", **inputs):
    inputs = {"rate": Input(default=rate), "day": Input("date"), **inputs}
    dated.save("p", inputs=inputs, retries=1)  # so that failed jobs are dead letters


def schedule(dated, name="p", cron="30 0 * * *", **parameters):
    spec = ScheduleSpec(cron=cron, timezone="Europe/Berlin")
    dated.do(SetSchedule(name=name, pipeline="p", spec=spec, parameters=parameters))


def shifted(days):
    return f"${{{{ add_days(run.date, {days}) }}}}"


def backfill(dated, name="p", **endings):
    dated.backfill(name, DAY, DAY)
    dated.fire()
    run = dated.runs("p")[-1].id
    play(dated.machine, run, **endings)
    return run


def by_hand(dated, endings=None, **parameters):
    run = dated.start("p", DAY, parameters=parameters)
    play(dated.machine, run, **endings or {})
    return run


def latest(dated, run):
    """The parameters after a repair with the latest version."""
    version = dated.state.pipelines["p"].latest.number
    run = repair(dated.machine, run, version=version).new_run or run
    play(dated.machine, run, write=FAILS)
    return dated.state.runs[run]


def values(run):
    return run.parameters["rate"], run.parameters["day"]


@pytest.mark.parametrize("again", [backfill, by_hand, lambda dated: by_hand(dated, rate="2")])
def test_a_later_run_supersedes_a_date_whatever_was_supplied(dated, again):
    save(dated)
    schedule(dated, day=shifted(1))
    old = backfill(dated, write=FAILS)
    save(dated, "2")
    schedule(dated, cron="30 1 * * *", day=shifted(-1))
    new = again(dated)
    found = plan(dated.machine, pipeline="p", latest=True)
    assert found.runs == []
    assert [(one.run, one.date, new in one.why) for one in found.left_out] == [(old, DAY, True)]


def test_a_run_of_other_work_or_of_a_file_supersedes_nothing(dated):
    save(dated)
    schedule(dated)
    schedule(dated, "other", rate="7")
    old = backfill(dated, write=FAILS)
    same = dated.state.runs[old]
    fields = {"date": DAY, "parameters": same.parameters}
    dated.do(SubmitRun(run="debug", name="p", jobs=chain("read"), **fields))
    backfill(dated, "other")
    by_hand(dated, rate="8")
    assert [one.run for one in plan(dated.machine, pipeline="p").runs] == [old]


def test_a_schedule_shows_the_run_that_has_repaired_a_date(dated):
    save(dated)
    schedule(dated)
    first = run = backfill(dated, write=FAILS)
    for rate in "23":
        save(dated, rate)
        run = repair(dated.machine, run, version=int(rate)).new_run
        play(dated.machine, run, write=FAILS if rate == "2" else {})
    (shown,) = get_schedule(dated.state, GetSchedule(name="p")).firings
    assert (shown.state, shown.run, first in shown.why) == ("COMPLETED", run, True)


def test_the_latest_version_renews_what_was_supplied_each_time(dated):
    save(dated)
    schedule(dated, day=shifted(1))
    run = backfill(dated, write=FAILS)
    save(dated, "2")
    run = latest(dated, run)
    assert values(run) == ("2", "2026-03-28")
    schedule(dated, day=shifted(-1), rate="3")  # no new version
    run = latest(dated, run.id)
    assert values(run) == ("3", "2026-03-26")
    dated.do(DeleteSchedule(name="p"))
    assert values(latest(dated, run.id)) == ("3", "2026-03-26")


def test_what_a_person_gave_is_kept_even_if_it_was_the_default(dated):
    save(dated)
    schedule(dated, day=shifted(1))
    run = by_hand(dated, {"write": FAILS}, rate="1")
    save(dated, "2")
    schedule(dated, day=shifted(-1))
    repaired = latest(dated, run)
    again = dated.start("p", rerun_of=run)
    play(dated.machine, again)
    assert values(dated.state.runs[again]) == values(repaired) == ("1", "2026-03-26")
    same = dated.start("p", rerun_of=run, version=1)
    assert values(dated.state.runs[same]) == ("1", "2026-03-28")


def test_an_outdated_run_is_replaced_with_what_the_schedule_supplies_now(dated):
    dated.save("up")
    save(dated)
    schedule(dated, day=shifted(1))
    dated.depend("p", upstream=["up"])
    dated.backfill("p", DAY, DAY)
    dated.fire()
    for days, expected in ((1, "2026-03-28"), (-1, "2026-03-26"), (-2, "2026-03-25")):
        schedule(dated, day=shifted(days))
        play(dated.machine, dated.start("up", DAY))
        assert dated.advance()
        run = dated.runs("p")[-1]
        play(dated.machine, run.id)
        assert (run.state, run.parameters["day"]) == ("COMPLETED", expected)


def test_a_run_that_waits_for_its_upstream_takes_the_latest_version(dated):
    dated.save("up")
    save(dated)
    schedule(dated)
    dated.depend("p", upstream=["up"])
    dated.backfill("p", DAY, DAY)
    dated.fire()
    save(dated)
    repair(dated.machine, dated.runs("p")[0].id, version=2)
    play(dated.machine, dated.start("up", DAY))
    assert dated.advance()
    play(dated.machine, dated.runs("p")[-1].id)
    assert not dated.advance()
    ended = [(run.pipeline_version, run.state) for run in dated.runs("p")]
    assert ended == [(1, "CANCELLED"), (2, "COMPLETED")]


@pytest.mark.parametrize(("action", "jobs"), [("skip", ()), ("succeed", ()), ("rerun", ("a.1",))])
def test_items_that_fail_fast_cancelled_run_once_the_failure_is_repaired(dated, action, jobs):
    machine = dated.machine
    fan_out = once("a", foreach_items=b"[0,1,2,3]", allow_failure="1", fail_fast=True)
    run = machine.submit([fan_out, job("b", "a")])
    tick(machine)
    for name in ("a.0", "a.1"):
        machine.run_job(run, name, **FAILS)
    tick(machine)
    assert machine.states(run)["a.3"] == "CANCELLED"
    machine.run(run).jobs["a.3"].reason = "reworded"  # decides nothing
    done = repair(machine, run, action, *jobs)
    assert play(machine, run)[-3:] == ["a.2", "a.3", "b"]
    assert (machine.run(run).state, done.following) == ("COMPLETED", ["b", "a.2", "a.3"])


def test_an_unknown_pipeline_is_an_error(dated):
    save(dated)
    assert plan(dated.machine, pipeline="p").runs == []
    with pytest.raises(NotFound):
        plan(dated.machine, pipeline="q")


def test_an_item_selects_the_runs_that_tolerated_its_failure(dated):
    machine = dated.machine
    jobs = [once("a", foreach_items=b"[0,1]", allow_failure="1")]
    runs = [machine.submit(jobs, name="p") for _ in range(2)]
    for run, name in zip(runs, ("a.0", "a.1"), strict=True):
        tick(machine)
        machine.run_job(run, name, **FAILS)
        play(machine, run)
        assert machine.run(run).state == "COMPLETED"
    found = plan(machine, pipeline="p", items=("1",))
    assert [(one.run, one.jobs) for one in found.runs] == [(runs[1], ["a.1"])]


def test_the_latest_version_selects_the_runs_that_wait_with_an_older_one(dated):
    dated.save("up")
    save(dated)
    schedule(dated)
    dated.depend("p", upstream=["up"])
    dated.backfill("p", DAY, DAY)
    dated.fire()
    assert plan(dated.machine, pipeline="p", latest=True).refused == []
    save(dated)
    waiting = [dated.runs("p")[0].id]
    assert [one.run for one in plan(dated.machine, pipeline="p", latest=True).runs] == waiting
    assert [one.run for one in plan(dated.machine, pipeline="p").left_out] == waiting


@pytest.mark.parametrize(("jobs", "items"), [((), ["a.1"]), (("a",), ["a.0", "a.1", "a.2"])])
def test_a_repair_reruns_tolerated_failures_or_the_whole_named_fan_out(dated, jobs, items):
    machine = dated.machine
    fan_out = once("a", foreach_items=b"[0,1,2]", allow_failure="1")
    run = machine.submit([fan_out, job("b", "a")], name="p")
    tick(machine)
    machine.run_job(run, "a.1", **FAILS)
    play(machine, run)
    assert plan(machine, pipeline="p", state="FAILED").runs == []
    found = plan(machine, pipeline="p", jobs=jobs)
    assert [(one.run, one.jobs, one.following) for one in found.runs] == [(run, items, ["b"])]
    repair(machine, run, "rerun", *jobs)
    assert play(machine, run) == [*items, "b"]
    assert plan(machine, pipeline="p").runs == []
    assert repair(machine, run, "rerun", "a").jobs == ["a.0", "a.1", "a.2"]


def test_several_failed_dates_ask_for_one_repair(dated):
    save(dated)
    for day in DAYS[:3]:
        play(dated.machine, dated.start("p", day), write=FAILS)
    command = f"titan repair --pipeline p --dates {DAYS[0]}..{DAYS[2]}"
    assert [one.command for one in read(dated.state, GetAttention()).items] == [command]
    save(dated)
    assert read(dated.state, GetAttention()).items[0].command == f"{command} --latest"


@pytest.mark.parametrize(
    ("names", "is_moved"), [("bcde", False), ("bc", False), ("abcd", True), ("bd", True)]
)
def test_a_kept_item_never_runs_again(dated, names, is_moved):
    machine = dated.machine

    def scan(names):
        tick(machine)
        found = BundleScan(paths=zlib.compress("\0".join(names).encode()))
        for key in list(machine.state.scans):
            machine.do(RecordScan(key=key, scan=found))
        tick(machine)

    jobs = (once("a", foreach="glob('*')", more_expressions=True),)
    machine.do(SavePipeline(name="p", jobs=jobs, bundle="a" * 64))
    run = dated.start("p")
    scan("bcd")
    machine.run_job(run, "a.1", **FAILS)
    play(machine, run)
    machine.do(SavePipeline(name="p", jobs=jobs, bundle="b" * 64))
    assert repair(machine, run, version=2, keep_completed=True).kept == ["a.0", "a.2"]
    scan(names)
    assert not {"a.0", "a.2"} & set(play(machine, run))
    assert machine.run(run).state == ("FAILED" if is_moved else "COMPLETED")
    if is_moved:
        assert f"titan repair {run} --latest" in machine.view(run, "a").reason
        repair(machine, run, version=2)
        scan(names)
        assert len(play(machine, run)) == len(names)
        assert machine.run(run).state == "COMPLETED"


def test_a_preview_names_the_cancelled_items_that_run_again(dated):
    machine = dated.machine
    run = machine.submit([once("a", foreach_items=b"[0,1,2]", fail_fast=True)])
    tick(machine)
    machine.run_job(run, "a.0", **FAILS)
    tick(machine)
    [shown] = plan(machine, runs=(run,)).runs
    repair(machine, run)
    assert shown.jobs == play(machine, run) == ["a.0", "a.1", "a.2"]


@pytest.mark.parametrize("action", ["skip", "succeed"])
def test_an_item_that_fail_fast_cancelled_can_be_marked(dated, action):
    machine = dated.machine
    run = machine.submit([once("a", foreach_items=b"[0,1,2]", fail_fast=True)])
    tick(machine)
    machine.run_job(run, "a.0", **FAILS)
    tick(machine)
    repair(machine, run, action, "a.1")
    repair(machine, run, "rerun", "a.0")
    assert play(machine, run) == ["a.0", "a.2"]


@pytest.mark.parametrize("action", ["skip", "succeed"])
def test_marking_a_fan_out_runs_the_items_that_fail_fast_cancelled(dated, action):
    machine = dated.machine
    run = machine.submit([once("a", foreach_items=b"[0,1,2]", fail_fast=True)])
    tick(machine)
    machine.run_job(run, "a.0", **FAILS)
    tick(machine)
    repair(machine, run, action, "a")
    assert play(machine, run) == ["a.1", "a.2"]
    assert (machine.run(run).state, list(machine.run(run).marks)) == ("COMPLETED", ["a.0"])


def selection(dated, **filters):
    """The runs that a repair takes and leaves out. A replay of dead letters takes the same."""
    found = dated.read(PlanRepair(repair=Repair(pipeline="p", **filters)))
    replayed = {one.run for one in dated.read(ListDead(name="p")) if not one.left_out}
    assert filters or replayed == {one.run for one in found.runs}
    return [one.run for one in found.runs], [one.run for one in found.left_out]


@pytest.mark.parametrize("filters", [{}, {"latest": True}, {"parameters": ("rate=8",)}])
@pytest.mark.parametrize("is_scheduled", [False, True])
@pytest.mark.parametrize("has_ended", [False, True])
def test_filters_leave_out_a_trial_once_its_date_has_run_again(
    dated, filters, is_scheduled, has_ended
):
    save(dated)
    if is_scheduled:
        schedule(dated)
    trial = by_hand(dated, {"write": FAILS}, rate="8")
    later = dated.start("p", DAY)
    if has_ended:
        play(dated.machine, later)
    assert selection(dated, **filters) == ([], [trial])
    assert later in plan(dated.machine, pipeline="p", **filters).left_out[0].why
    assert [one.command for one in read(dated.state, GetAttention()).items] == ["titan status m2"]
    [named] = plan(dated.machine, runs=(trial,)).runs
    assert named.parameters == {"rate": "8"}


@pytest.mark.parametrize("is_scheduled", [False, True])
@pytest.mark.parametrize("is_trial_first", [False, True])
def test_of_two_failed_runs_filters_take_the_dates_result(dated, is_scheduled, is_trial_first):
    save(dated)
    if is_scheduled:
        schedule(dated)
    given = [{}, {"rate": "8"}][:: -1 if is_trial_first else 1]
    runs = [by_hand(dated, {"write": FAILS}, **one) for one in given]
    usual, trial = runs[:: -1 if is_trial_first else 1]
    assert selection(dated) == ([usual], [trial])
    assert plan(dated.machine, pipeline="p").runs[0].parameters == {}
    assert selection(dated, parameters=("rate=8",)) == ([trial], [])
    repair(dated.machine, trial)
    assert selection(dated) == ([], [usual])  # the trial could end last


def test_filters_leave_out_a_run_with_a_value_that_was_the_default(dated):
    save(dated)
    schedule(dated)
    old = by_hand(dated, {"write": FAILS}, rate="1")
    save(dated, "2")
    backfill(dated)
    assert selection(dated) == selection(dated, latest=True) == ([], [old])


def test_a_filter_can_name_the_value_of_a_required_parameter(dated):
    save(dated, region=Input(required=True))
    failed = by_hand(dated, {"write": FAILS}, region="us")
    by_hand(dated, region="eu")
    assert selection(dated) == ([], [failed])
    assert selection(dated, parameters=("region=us",)) == ([failed], [])
    assert [one.run for one in read(dated.state, GetAttention()).items] == [failed]


def test_filters_know_the_schedules_of_another_namespace():
    dated = Dated(namespace="team")
    save(dated)
    schedule(dated, rate="7")
    trial, usual = (by_hand(dated, {"write": FAILS}, rate=rate) for rate in "17")
    assert selection(dated) == ([usual], [trial])


def test_a_preview_in_another_namespace_knows_what_the_schedule_gives_now():
    dated = Dated(namespace="team")
    save(dated)
    schedule(dated, rate="7")
    backfill(dated, write=FAILS)
    schedule(dated, rate="9")
    [shown] = dated.read(PlanRepair(repair=Repair(pipeline="p", latest=True))).runs
    assert shown.new_run


def test_filters_leave_out_a_run_of_the_file(dated):
    save(dated)
    schedule(dated)
    backfill(dated)
    dated.do(
        SubmitRun(
            run="debug", name="p", jobs=chain("read", retries=1, retry_backoff_ms=0), date=DAY
        )
    )
    play(dated.machine, "debug", read=FAILS)
    assert selection(dated) == ([], ["debug"])


def test_filters_take_the_only_run_of_a_date_that_only_people_start(dated):
    save(dated)
    run = by_hand(dated, {"write": FAILS}, rate="8")
    [found] = plan(dated.machine, pipeline="p").runs
    assert (found.run, found.parameters) == (run, {"rate": "8"})


@pytest.mark.parametrize("namespace", ["default", "team"])
def test_a_run_says_that_it_does_not_count_for_its_date(namespace):
    dated = Dated(namespace=namespace)
    save(dated)
    schedule(dated, rate="7")
    trial, usual = (dated.start("p", DAY, parameters={"rate": rate}) for rate in "87")
    undated = dated.start("p", parameters={"rate": "8"})
    said = [dated.read(GetRun(run=run)).not_counted for run in (trial, usual, undated)]
    assert ("rate=8" in said[0], said[1:]) == (True, ["", ""])


def test_run_again_does_not_bring_back_an_older_version_of_a_replaced_run(dated):
    save(dated)
    schedule(dated)
    backfill(dated)
    backfill(dated)
    first = dated.runs("p")[0]
    assert command_to_repeat(dated.state, first, owner="").version == 1
    save(dated, rate="2")
    backfill(dated)
    with pytest.raises(Conflict) as refused:
        command_to_repeat(dated.state, first, owner="")
    assert refused.value.reason == "run_replaced"
    assert command_to_repeat(dated.state, dated.runs("p")[-1], owner="").version == 2
