"""Cancelling a pipeline's runs also stops what its backfills have yet to start."""

from __future__ import annotations

import asyncio

import pytest

from tests.fsm.test_date_triggers import World
from titan.api import backfills
from titan.api.repairs import PlanRepair, Repair, RepairView, carry_out
from titan.api.schedules import GetSchedule, StopBackfill
from titan.errors import Conflict
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.queries.views import read


def day(number: int) -> str:
    return f"2026-03-{number:02d}"


class Backfilling(World):
    """Four runs of March 1 to 12 are active."""

    def __init__(self, *, by_date: bool = True) -> None:
        super().__init__()
        self.schedule("a")
        if by_date:
            query = backfills.query_for(self.read(GetSchedule(name="a")), f"{day(1)}..{day(12)}")
            self.do(backfills.command_for("a", self.read(query)))
        else:
            self.backfill("a", day(1), day(12))
        for _ in range(5):
            self.fire()

    def read(self, query):
        return read(seen_from(self.state, "team"), query)

    def cancel(self, *, meanwhile=lambda: None, **fields) -> RepairView:
        async def write(command):
            if isinstance(outcome := self.send(command), Rejected):
                raise Conflict(outcome.why, reason=outcome.code)
            return outcome.value

        repair = Repair(action="cancel", **fields)
        plan = self.read(PlanRepair(repair=repair))
        meanwhile()
        return asyncio.run(carry_out(repair, plan, write, by="ann", note=""))

    def completed(self) -> list[int]:
        for _ in range(14):
            self.fire()
            for run in self.runs("a"):
                self.finish(run)
        assert not self.read(GetSchedule(name="a")).backfill_until_ms
        return [int(run.date[-2:]) for run in self.runs("a") if run.state == "COMPLETED"]


@pytest.mark.parametrize("by_date", [True, False])
@pytest.mark.parametrize(
    ("dates", "stopped", "left"),
    [
        ("", [(5, 12)], []),
        (f"{day(1)}..{day(12)}", [(5, 12)], []),
        (f"{day(3)}..{day(6)},{day(9)}", [(5, 9)], [1, 2, 7, 8, 10, 11, 12]),
        (f"{day(7)}..{day(20)}", [(7, 12)], [1, 2, 3, 4, 5, 6]),
        (day(1), [], [*range(2, 13)]),
    ],
)
def test_the_selected_dates_do_not_start(by_date, dates, stopped, left) -> None:
    world = Backfilling(by_date=by_date)
    done = world.cancel(pipeline="a", dates=dates)
    assert [(one.first, one.last) for one in done.backfills] == [
        (day(first), day(last)) for first, last in stopped
    ]
    assert world.completed() == left


@pytest.mark.parametrize("fields", [{"pipeline": "b"}, {"pipeline": "a", "labels": ("x",)}])
def test_another_selection_stops_no_backfill(fields) -> None:
    world = Backfilling()
    assert world.cancel(**fields).backfills == []
    assert len(world.completed()) == 12


@pytest.mark.parametrize(("dates", "left"), [("", [1]), (day(6), [1, 2, 3, 4, 5, *range(7, 13)])])
def test_a_selected_run_that_starts_after_the_preview_is_cancelled_too(dates, left) -> None:
    world = Backfilling()

    def meanwhile() -> None:
        world.finish(world.runs("a")[0])
        world.fire()

    world.cancel(pipeline="a", dates=dates, meanwhile=meanwhile)
    assert world.completed() == left


def test_a_later_backfill_is_not_stopped_by_an_older_preview() -> None:
    world = Backfilling()

    def meanwhile() -> None:
        world.cancel(pipeline="a")
        world.backfill("a", day(20), day(21))

    [one] = world.cancel(pipeline="a", meanwhile=meanwhile).backfills
    assert (one.refused, world.completed()) == ("stale_base", [20, 21])


def test_a_stop_cannot_add_times() -> None:
    world = Backfilling()
    asked = next(iter(world.state.schedules.values())).backfill
    kept_ms = (asked.times_ms[-1] - 1, asked.times_ms[-1])
    world.do(StopBackfill(name="a", until_ms=asked.until_ms, kept_ms=kept_ms))
    assert world.completed() == [1, 2, 3, 4, 12]


class Dependent(Backfilling):
    """`c` has no schedule. Its backfill of March 1 to 8 has started four runs."""

    def __init__(self, *, has_run: bool) -> None:
        World.__init__(self)
        if has_run:
            self.depend("c", upstream="a")
        for number in range(1, 9):
            self.ran("a", day(number))
        self.known: set[str] = set()
        self.completed()
        self.depend("c", upstream="a")
        self.known = {run.id for run in self.runs("c")}
        query = backfills.query_by_day("c", f"{day(1)}..{day(8)}")
        self.do(backfills.command_for("c", self.read(query)))
        self.advance()

    def new(self):
        return [run for run in self.runs("c") if run.id not in self.known]

    def completed(self) -> list[int]:
        for _ in range(4):
            self.advance()
            for run in self.new():
                self.finish(run)
        return sorted(int(run.date[-2:]) for run in self.new() if run.state == "COMPLETED")


@pytest.mark.parametrize("has_run", [True, False])
@pytest.mark.parametrize(
    ("dates", "left"), [("", [1]), (f"{day(3)}..{day(5)},{day(7)}", [1, 2, 6, 8])]
)
def test_the_backfill_of_a_pipeline_without_a_schedule_stops(has_run, dates, left) -> None:
    world = Dependent(has_run=has_run)

    def meanwhile() -> None:
        world.finish(world.new()[0])
        world.advance()

    done = world.cancel(pipeline="c", dates=dates, meanwhile=meanwhile)
    assert world.completed() == left
    assert [(one.schedule, one.first, one.refused) for one in done.backfills] == [("c", day(5), "")]


@pytest.mark.parametrize("has_run", [True, False])
def test_a_date_whose_upstream_has_run_again_still_follows_it(has_run) -> None:
    world = Dependent(has_run=has_run)
    world.ran("a", day(7))
    world.cancel(pipeline="c")
    assert world.completed() == [7]
