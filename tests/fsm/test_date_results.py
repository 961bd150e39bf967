"""Which run is the result of a date: one with the schedule's parameters, and the newest of those."""

from __future__ import annotations

import pytest

from tests.fsm.driver import call
from tests.fsm.test_date_triggers import FRIDAY, SATURDAY, SUNDAY, World
from tests.reference.dates import DAY_MS
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.repairs import RepairRun
from titan.api.runs import RetryJob
from titan.api.schedules import SetSchedule, TriggerSchedule
from titan.ids import RunId
from titan.master.requests.writes import dated
from titan.spec.model import Concurrency, Input, ScheduleSpec


def regional(**more) -> World:
    world = World()
    world.save("a", inputs={"region": Input(default="eu"), "day": Input(default="")}, **more)
    given = {"region": "eu", "day": "${{ run.date }}"}
    spec = ScheduleSpec(cron="0 1 * * *")
    world.do(SetSchedule(name="a", pipeline="a", spec=spec, parameters=given))
    world.depend("c", upstream="a")
    return world


@pytest.mark.parametrize("waits_itself", [False, True])
@pytest.mark.parametrize("other", [{"region": "us"}, {"day": SUNDAY}])
def test_only_a_run_with_the_schedules_parameters_is_the_dates_result(other, waits_itself):
    world = regional()
    if waits_itself:
        world.depend("a", previous_date=True)
    failed = world.ran("a", FRIDAY, exit_code=1)
    assert world.ran("a", FRIDAY, parameters=other).ended_ms
    assert world.ran("a", "", parameters=other, rerun_of=failed.id).ended_ms
    assert world.waits("c") == [(FRIDAY, "a", FRIDAY, "is FAILED")]
    world.ran("a", FRIDAY)
    world.finish(world.runs("c")[0])
    world.ran("a", FRIDAY, parameters=other, exit_code=1)
    world.ran("a", SATURDAY, parameters=other)
    assert (len(world.runs("c")), world.waits("c")) == (1, [])


@pytest.mark.parametrize("concurrency", [(), (Concurrency(key="k", limit=2),)])
def test_runs_for_the_same_date_and_parameters_run_in_order(concurrency):
    world = World()
    world.save("a", inputs={"region": Input(default="eu")}, concurrency=concurrency)
    world.depend("c", upstream="a")
    failed = world.ran("a", FRIDAY, exit_code=1)
    world.do(RetryJob(run=failed.id, job="read"))
    line = [failed, *(world.state.runs[world.start("a", FRIDAY)] for _ in range(2))]
    while line:
        assert not any(world.assign(later) for later in line[1:])
        assert not world.advance()
        world.finish(run := line.pop(0))
        assert run.ended_ms
    assert world.advance()
    assert not world.state.key_claims


def test_other_dates_and_parameters_do_not_wait():
    world = regional()
    starts = [(FRIDAY, "eu"), (FRIDAY, "us"), (SATURDAY, "eu")]
    runs = [world.start("a", day, parameters={"region": region}) for day, region in starts]
    assert all(world.assign(world.state.runs[run]) for run in runs)


@pytest.mark.parametrize("is_manual_first", [False, True])
def test_a_scheduled_run_and_a_manual_one_for_its_date_run_in_order(is_manual_first):
    world = regional()

    def by_hand() -> None:
        command = SubmitSaved(run=RunId("manual"), name="a", date=SUNDAY)
        world.do(dated(world.state, command, namespace="team", now_ms=world.machine.now_ms))

    world.machine.wait(DAY_MS * 13 // 24)
    for start in (by_hand, world.fire) if is_manual_first else (world.fire, by_hand):
        start()
    first, second = world.runs("a", SUNDAY)
    assert not world.assign(second)
    world.finish(first)
    assert world.assign(second)


def test_a_schedule_that_is_run_now_twice_overlaps():
    world = regional()
    for _ in range(2):
        world.machine.wait(1000)
        command = TriggerSchedule(name="a")
        world.do(dated(world.state, command, namespace="team", now_ms=world.machine.now_ms))
    assert [world.assign(run) for run in world.runs("a")] == [True, True]


TARGET = {"target": Input(default="prod"), "limit": Input()}
TRIALS = [{"target": "dev"}, {"limit": "10"}]


@pytest.mark.parametrize("other", TRIALS)
@pytest.mark.parametrize("is_scheduled", [False, True])
def test_a_run_that_overrides_a_default_does_not_replace_a_failure(other, is_scheduled):
    world = World()
    world.save("a", inputs=TARGET)
    if is_scheduled:
        world.schedule("a")
    world.depend("c", upstream="a")
    world.ran("a", FRIDAY, exit_code=1)
    world.ran("a", FRIDAY, parameters=other)
    assert world.waits("c") == [(FRIDAY, "a", FRIDAY, "is FAILED")]
    world.ran("a", FRIDAY, parameters={"target": "prod"})
    assert len(world.runs("c")) == 1


@pytest.mark.parametrize("other", TRIALS)
@pytest.mark.parametrize("is_first", [False, True])
def test_a_trial_of_a_dependent_pipeline_does_not_take_the_triggers_place(other, is_first):
    world = World()
    world.save("c", inputs=TARGET)
    world.depend("c", upstream="a")

    def made() -> list[dict]:
        while live := [run for run in world.runs("c") if not run.ended_ms]:
            world.finish(live[0])
            world.advance()
        return [run.parameters for run in world.runs("c") if run.trigger]

    if is_first:
        world.start("c", FRIDAY, parameters=other)
    world.ran("a", FRIDAY)
    [usual] = made()
    world.ran("c", FRIDAY, parameters=other)
    world.ran("a", FRIDAY)
    assert made() == [usual, usual]


def test_a_manual_run_needs_the_parameters_that_the_trigger_gives():
    world = World()
    world.save("b", inputs=TARGET)
    world.depend("b", upstream="a", **{"with": {"target": "${{ event.date }}"}})
    world.depend("c", upstream="b")
    world.ran("a", FRIDAY)
    world.finish(world.runs("b")[0], exit_code=1)
    world.ran("b", FRIDAY)
    assert not world.runs("c")
    world.ran("b", FRIDAY, parameters={"target": FRIDAY})
    assert world.runs("c")


def test_a_pipeline_that_only_people_start_can_have_any_parameters():
    world = World()
    world.save("a", inputs=TARGET)
    world.depend("c", upstream="a")
    for exit_code in (1, 0):
        world.ran("a", FRIDAY, parameters={"target": "eu"}, exit_code=exit_code)
    assert len(world.runs("c")) == 1


def test_a_repaired_sub_run_outdates_what_depends_on_its_parent():
    world = World()
    world.do(SavePipeline(name="a", jobs=(call("s", "b"),)))
    world.depend("c", upstream="a")
    world.start("a", FRIDAY)
    for count in (1, 2):
        world.machine.wait(1000)
        [below] = world.runs("b")
        if below.ended_ms:
            world.do(RepairRun(run=below.id, jobs=("write",)))
        world.finish(below)
        world.machine.wait(1000)
        world.advance()
        assert len(world.runs("c")) == count
        world.finish(world.runs("c")[-1])


@pytest.mark.parametrize(
    ("scheduled", "date"), [({}, FRIDAY), ({"day": "${{ add_days(run.date, -1) }}"}, "")]
)
def test_a_date_parameter_dates_a_manual_run_unless_the_schedule_sets_it(scheduled, date):
    world = World()
    world.save("a", inputs={"day": Input(type="date", required=True)})
    spec = ScheduleSpec(cron="0 1 * * *")
    world.do(SetSchedule(name="a", pipeline="a", spec=spec, parameters=scheduled))
    command = SubmitSaved(run=RunId("manual"), name="a", parameters={"day": FRIDAY})
    found = dated(world.state, command, namespace="team", now_ms=world.machine.now_ms)
    assert (found.date, found.interval is not None) == (date, bool(date))
