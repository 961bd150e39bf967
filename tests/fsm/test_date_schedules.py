"""Several schedules and changed defaults: dependent pipelines, backfills and repairs agree on a date."""

from __future__ import annotations

import random

import pytest

from tests.fsm.test_date_triggers import FRIDAY, SATURDAY, SUNDAY, World
from titan.api import backfills
from titan.api.pipelines import SubmitSaved
from titan.api.schedules import (
    DeleteSchedule,
    GetSchedule,
    PauseSchedule,
    SetSchedule,
    TriggerSchedule,
)
from titan.fsm.dates.calendars import missing
from titan.fsm.dates.superseded import successors
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.queries.views import read
from titan.fsm.state.model import Run
from titan.fsm.state.triggers import DatedRun
from titan.ids import RunId
from titan.master.requests.writes import dated
from titan.spec.model import Input, ScheduleSpec


class Regions(World):
    """`c` depends on `a`, which has a schedule for each keyword."""

    def __init__(self, **regions: str) -> None:
        super().__init__()
        self.default(encoding="utf8")
        for name, region in regions.items():
            self.add(name, region)
        self.depend("c", upstream="a")

    def default(self, *, encoding: str) -> None:
        self.save("a", inputs={"region": Input(default="eu"), "encoding": Input(default=encoding)})

    def add(self, name: str, region: str, *, hour: int = 1) -> None:
        spec = ScheduleSpec(cron=f"0 {hour} * * *")
        self.do(SetSchedule(name=name, pipeline="a", spec=spec, parameters={"region": region}))

    def load(self, name: str, day: str = FRIDAY, *, exit_code: int = 0) -> Run:
        self.machine.wait(1000)
        command = TriggerSchedule(name=name, date=day)
        self.do(dated(self.state, command, namespace="team", now_ms=self.machine.now_ms))
        run = self.runs("a")[-1]
        self.advance()
        self.finish(run, exit_code=exit_code)
        return run

    def by_hand(self, *, exit_code: int = 0, **parameters: str) -> Run:
        self.machine.wait(1000)
        return self.ran("a", FRIDAY, parameters=parameters, exit_code=exit_code)

    def reports(self) -> int:
        for _ in range(3):
            self.advance()
            for run in self.runs("c"):
                self.finish(run)
        return len(self.runs("c"))

    def to_backfill(self) -> list[str]:
        state, now_ms = seen_from(self.state, "team"), self.machine.now_ms
        views = {name: read(state, GetSchedule(name=name)) for name in state.schedules}
        found = {name: read(state, backfills.query_for(one, FRIDAY)) for name, one in views.items()}
        return [
            name
            for name, times in found.items()
            if backfills.chosen(times, missing=True, failed=True, now_ms=now_ms)
        ]


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_date_needs_every_schedule(is_paused: bool, is_deleted: bool) -> None:
    world = Regions(eu="eu", us="us")
    world.do(PauseSchedule(name="us", is_paused=is_paused))
    world.load("eu")
    assert (world.reports(), world.to_backfill()) == (0, ["us"])
    assert world.waits("c") == [(FRIDAY, "a", FRIDAY, "has no run of schedule us for 01:00:00")]
    world.do(DeleteSchedule(name="us")) if is_deleted else world.load("us")
    assert (world.reports(), world.to_backfill()) == (1, [])


def test_a_run_from_before_the_schedules_counts_for_its_own() -> None:
    world = Regions()
    world.depend("c", upstream=["a", "b"])
    world.by_hand(region="eu")
    for name in ("us", "eu"):
        world.add(name, name)
    world.ran("b", FRIDAY)
    assert (world.reports(), world.to_backfill()) == (0, ["us"])
    assert world.waits("c") == [(FRIDAY, "a", FRIDAY, "has no run of schedule us for 01:00:00")]


def test_schedules_with_the_same_parameters_are_repaired_apart_or_by_one_manual_run() -> None:
    world = Regions(early="eu")
    world.add("late", "eu", hour=5)
    early, late = (world.load(name, exit_code=1) for name in ("early", "late"))
    assert not successors(world.state, [early, late])
    world.machine.wait(1000)
    again = world.ran("a", "", rerun_of=early.id)
    assert successors(world.state, [early, late]) == {early.id: again.id}
    assert (world.reports(), world.to_backfill()) == (0, ["late"])
    world.by_hand()
    assert (world.reports(), world.to_backfill()) == (1, [])


def test_another_schedule_does_not_fill_a_gap_in_the_previous_dates() -> None:
    world = Regions(eu="eu", us="us")
    world.depend("a", previous_date=True)
    for name, day in (("eu", FRIDAY), ("us", FRIDAY), ("eu", SATURDAY)):
        world.load(name, day)
    sunday = world.load("us", SUNDAY)
    assert world.waits("a") == [(SUNDAY, "a", SATURDAY, "has no run of schedule us for 01:00:00")]
    world.add("asia", "asia")
    assert world.load("asia", SATURDAY).ended_ms  # its first date
    world.load("us", SATURDAY)
    world.advance()
    assert not sunday.is_held


@pytest.mark.parametrize("regions", [{}, {"eu": "eu"}])
@pytest.mark.parametrize("is_trial_last", [False, True])
def test_a_trial_counts_once_its_parameters_are_the_usual_ones(regions, is_trial_last) -> None:
    world = Regions(**regions)
    failed = world.by_hand(exit_code=1)
    world.by_hand(encoding="latin1")
    if not is_trial_last:
        failed = world.by_hand(exit_code=1)
    assert world.reports() == 0
    for _ in range(2):
        world.default(encoding="latin1")
        assert world.reports() == len(successors(world.state, [failed])) == is_trial_last


def test_a_trial_of_a_dependent_pipeline_that_comes_to_count_is_made_anew() -> None:
    world = World()
    world.save("b", inputs={"encoding": Input(default="utf8")})
    world.depend("b", upstream="a")
    world.depend("c", upstream="b")
    world.ran("a", FRIDAY)
    world.finish(world.runs("b")[0], exit_code=1)
    world.machine.wait(1000)
    world.ran("b", FRIDAY, parameters={"encoding": "latin1"})
    world.save("b", inputs={"encoding": Input(default="latin1")})
    world.advance()
    assert (len(world.runs("b")), world.runs("c")) == (3, [])
    world.finish(world.runs("b")[-1])
    world.advance()
    assert len(world.runs("c")) == 1


@pytest.mark.parametrize("seed", range(30))
def test_a_date_is_ready_when_no_schedule_has_anything_to_backfill(seed: int) -> None:
    rng = random.Random(seed)
    regions = {"eu": "eu", "us": "us", "late": "eu"}
    world = Regions(eu="eu")
    world.load("eu", exit_code=1)
    names = ["eu"]
    for _ in range(16):
        name, exit_code, step = rng.choice(list(regions)), int(rng.random() < 0.2), rng.random()
        if name not in names:
            world.add(name, regions[name], hour=5 if name == "late" else 1)
            names.append(name)
        elif step < 0.4:
            world.load(name, exit_code=exit_code)
        elif step < 0.8:
            given = rng.choice([{}, {"encoding": "latin1"}])
            world.by_hand(exit_code=exit_code, region=regions[name], **given)
        elif step < 0.9:
            world.default(encoding="latin1")
        else:
            world.do(PauseSchedule(name=name, is_paused=rng.random() < 0.5))
        world.reports()
        [trigger] = world.state.triggers.values()
        lacking = missing(world.state, trigger, FRIDAY, DatedRun(run=RunId("")))
        assert bool(lacking) == bool(world.to_backfill())


def test_a_manual_run_with_one_schedules_interval_does_not_count_for_another() -> None:
    world = Regions(
        a="eu"
    )  # a manual run gets the interval of the schedule named after the pipeline
    world.add("late", "eu", hour=18)
    late = world.load("late", exit_code=1)
    world.machine.wait(1000)
    command = SubmitSaved(run=RunId("manual"), name="a", date=FRIDAY)
    world.do(dated(world.state, command, namespace="team", now_ms=world.machine.now_ms))
    manual = world.runs("a")[-1]
    world.advance()
    world.finish(manual)
    assert manual.interval not in (None, late.interval)
    assert (world.reports(), world.to_backfill()) == (0, ["late"])
    assert not successors(world.state, [late])
    world.load("late")
    assert (world.reports(), world.to_backfill()) == (1, [])


@pytest.mark.parametrize("regions", [{}, {"eu": "eu"}])
def test_a_trial_that_another_has_overwritten_does_not_come_to_count(regions) -> None:
    world = Regions(**regions)
    world.by_hand(exit_code=1)
    world.by_hand(encoding="latin1")
    world.by_hand(encoding="cp1252")
    world.default(encoding="latin1")
    assert world.reports() == 0
    world.by_hand()
    assert world.reports() == 1
