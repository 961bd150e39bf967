"""Two scheduled pipelines with different calendars, compared with a table of rows.

The source has a row every five minutes. A run of `load` replaces the rows of its interval, and files them
under the end of that interval. A failed one leaves garbage. A run of `total` copies the rows that are filed
within its own interval, or else looks at the latest earlier ones. It also looks at the rows that were filed
there before a run with another interval replaced them.
"""

from __future__ import annotations

import random
from collections import Counter
from datetime import timedelta
from itertools import pairwise

from tests.fsm.driver import job
from tests.fsm.invariants import validate
from tests.reference.dates import DAY_MS, Dated
from titan.api import backfills
from titan.api.attention import GetAttention
from titan.api.jobs import FinishAttempt
from titan.api.pipelines import SavePipeline
from titan.api.repairs import PlanRepair, Repair, RepairRun
from titan.api.schedules import GetSchedule, ScheduledRun, SetSchedule
from titan.fsm.snapshot.codec import decode
from titan.fsm.snapshot.freeze import Frozen
from titan.fsm.state.model import Run
from titan.spec.cron import Calendar
from titan.spec.dates import ms_of
from titan.spec.model import ScheduleSpec
from titan.spec.timetable import date_at

ROW_MS = 300_000
HOUR_MS = 3_600_000
GARBAGE = -1
ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata"]
# Each family has calendars, and the time that passes in one step. Berlin's clocks change on the second day.
FAMILIES = [
    (["10 * * * *", "45 */2 * * *", "0 */6 * * *", "30 2,14 * * *", "0 1 * * *"], 3 * HOUR_MS),
    (["20 */8 * * *", "30 2 * * *", "0 23 * * *", "0 6 * * 1-5", "0 3 * * 1"], 14 * HOUR_MS),
    (["0 1 * * *", "0 4 * * 1,4", "0 3 * * 1", "0 2 1,15 * *", "0 0 1 * *"], 3 * DAY_MS),
]


def span_of(run: Run) -> tuple[int, int]:
    return ms_of(run.interval.start), ms_of(run.interval.end)


def rows_in(start_ms: int, end_ms: int) -> range:
    return range(start_ms + ROW_MS, end_ms + 1, ROW_MS)


class Intervals(Dated):
    """Pipelines of one job with their schedules."""

    def declare(self, name: str, cron: str = "", *, edition: int = 3, **fields) -> None:
        self.do(SavePipeline(name=name, jobs=(job("work", retries=0, edition=edition),)))
        if cron:
            self.do(SetSchedule(name=name, pipeline=name, spec=ScheduleSpec(cron=cron, **fields)))

    def times(self, name: str, dates: str, *, is_open: bool = False) -> list[ScheduledRun]:
        found = self.read(backfills.query_for(self.read(GetSchedule(name=name)), dates))
        now_ms = self.machine.now_ms
        due = [time for time in found if time.at_ms <= now_ms]
        return backfills.chosen(due, missing=is_open, failed=is_open, now_ms=now_ms)

    def fill(self, name: str, times: list[ScheduledRun]) -> None:
        if times:
            self.do(backfills.command_for(name, times))
        for _ in times:
            self.fire()
            self.settle()

    def follow(self, command: str) -> None:
        """Run a backfill that Titan has recommended."""
        _, _, _, name, _, dates, *options = command.split()
        values = dict(pairwise(options))
        since_ms = ms_of(values.get("--since", "2000-01-01T00:00:00Z"))
        until_ms = ms_of(values.get("--until", "2100-01-01T00:00:00Z"))
        times = self.times(name, dates, is_open=True)
        self.fill(name, [time for time in times if since_ms <= time.at_ms < until_ms])

    def settle(self) -> None:
        """Run all that may run."""
        while True:
            self.advance()
            ready = [run for run in self.runs() if not run.ended_ms and self.assign(run)]
            if not ready:
                return
            for run in ready:
                self.machine.wait(1)
                attempt = run.jobs["work"].live
                self.machine.do(FinishAttempt(attempt=attempt, exit_code=self.work(run)))

    def work(self, _run: Run) -> int:
        return 0


class IntervalScenario(Intervals):
    """One seeded sequence of firings, missed times, schedule changes, failures, repairs and failovers."""

    def __init__(self, seed: int, *, is_calm: bool = False, zone: str = "") -> None:
        rng = self.rng = random.Random(seed)
        super().__init__(namespace=rng.choice(["default", "team"]))
        self.crons, self.step_ms = FAMILIES[seed % len(FAMILIES)]
        self.is_calm = is_calm  # only the schedules change
        self.failure_rate = 0.0
        self.calendars: dict[str, Calendar] = {}
        self.table: dict[int, tuple[int, int]] = {}  # a row's file, and when it was written
        self.files: set[int] = set()  # including those whose rows have all been replaced
        self.copies: dict[tuple[int, int], dict[int, tuple[int, int]]] = {}
        self.offset_ms = rng.choice([0, 0, HOUR_MS, -self.step_ms])
        self.zone = zone  # if given, both pipelines stay in it, and the offset is one day
        self.offset_ms = -DAY_MS if zone else self.offset_ms
        self.retime("load")
        self.retime("total")
        offset = {"offset": self.offset_ms // 1000} if self.offset_ms else {}
        self.depend("total", upstream="load", previous_date=seed % 2 == 1, **offset)
        first_ms = self.calendars["total"].last_before(self.machine.now_ms) - max(
            self.step_ms, -self.offset_ms
        )
        self.first_ms = self.calendars["load"].last_before(first_ms)
        self.fill("load", self.times("load", self.dates()))

    def dates(self) -> str:
        calendar = self.calendars["load"]
        last_ms = calendar.next_after(self.machine.now_ms)
        return f"{date_at(calendar, self.first_ms)}..{date_at(calendar, last_ms)}"

    def retime(self, name: str = "load") -> None:
        cron, zone = self.rng.choice(self.crons), self.zone or self.rng.choice(ZONES)
        if name == "total" and name in self.calendars and self.offset_ms:
            zone = str(self.calendars[name].moment(0).tzinfo)  # it defines the offset's clock
        is_reliable = self.is_calm or name == "total" or self.rng.random() < 0.6
        self.declare(name, cron, timezone=zone, catchup="all" if is_reliable else "last")
        self.calendars[name] = Calendar(cron, timezone=zone)

    def play(self, steps: int = 24) -> None:
        actions = [self.pass_time] * 8 + [self.retime, self.retime_total, self.fail_over]
        if not self.is_calm:
            actions += [self.repair, self.redo, self.redo]
            self.failure_rate = 0.15
        for _ in range(steps):
            self.rng.choice(actions)()
            self.settle()
        self.failure_rate = 0
        wanted = {span_of(run) for run in self.runs("total")}
        self.pass_time(self.calendars["load"].next_after(self.machine.now_ms + HOUR_MS))
        self.settle()
        open_times = self.times("load", self.dates(), is_open=True)
        if self.is_calm:
            for name in self.calendars:
                spans = sorted({span_of(run) for run in self.runs(name)})
                assert all(before[1] == after[0] for before, after in pairwise(spans))
        else:
            self.fill("load", open_times)
            assert not self.times("load", self.dates(), is_open=True)
            self.follow_advice()
        self.check(sorted(wanted))
        validate(self.state)

    def follow_advice(self) -> None:
        """A coarser calendar can need a run from before the first date."""
        for item in self.read(GetAttention()).items:
            if item.kind == "trigger":
                self.follow(item.command)

    def moved(self, at_ms: int) -> int:
        """Apply the offset, by searching for when the clocks first showed the resulting time."""
        moment = self.calendars["total"].moment
        wanted = moment(at_ms) + timedelta(milliseconds=self.offset_ms)
        near_ms = at_ms + self.offset_ms
        rows = rows_in(near_ms - 2 * HOUR_MS, near_ms + 2 * HOUR_MS)
        return next(row for row in rows if moment(row) >= wanted)

    def check(self, spans: list[tuple[int, int]]) -> None:
        """After the backfill of what Titan has reported, every row is counted exactly once."""
        counted = Counter[int]()
        for span in spans:
            assert self.copies[span] == self.read_rows(span)
            after_ms, until_ms = map(self.moved, span)
            copied = self.copies[span].items()
            counted.update(row for row, (file, _) in copied if after_ms < file <= until_ms)
        if counted:
            assert set(counted.values()) == {1}
            rows = rows_in(self.moved(spans[0][0]), self.moved(spans[-1][1]))
            assert all(row in counted or self.table[row][0] > rows[-1] for row in rows)

    def read_rows(self, span: tuple[int, int]) -> dict[int, tuple[int, int]]:
        after_ms, until_ms = map(self.moved, span)
        latest_ms = max((file for file in self.files if file <= until_ms), default=0)
        after_ms = min(after_ms, latest_ms - 1)
        return {
            row: kept
            for row, kept in self.table.items()
            if after_ms < kept[0] <= until_ms or after_ms < row <= latest_ms
        }

    def work(self, run: Run) -> int:
        span = span_of(run)
        if run.pipeline == "total":
            rows = self.copies[span] = self.read_rows(span)
            assert all(written != GARBAGE for _, written in rows.values())
            assert all(row in self.table for row in rows_in(min(rows), max(rows)))
            return 0
        fails = self.rng.random() < self.failure_rate
        written = GARBAGE if fails else self.machine.now_ms
        self.table.update(dict.fromkeys(rows_in(*span), (span[1], written)))
        self.files.add(span[1])
        return int(fails)

    def pass_time(self, until_ms: int = 0) -> None:
        self.machine.wait(until_ms - self.machine.now_ms if until_ms else self.step_ms)
        self.fire()

    def retime_total(self) -> None:
        if self.runs("total"):
            self.retime("total")

    def redo(self) -> None:
        if times := self.times("load", self.dates()):
            self.fill("load", [self.rng.choice(times)])

    def repair(self) -> None:
        for planned in self.read(PlanRepair(repair=Repair(pipeline="load"))).runs:
            self.send(RepairRun(run=planned.run, action="rerun"))

    def fail_over(self) -> None:
        self.machine.machine.state = decode(Frozen(self.state))
        for step in self.proposed[-3:]:
            self.machine.apply(step)
