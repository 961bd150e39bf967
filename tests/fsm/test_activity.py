"""Questions across runs: search, what goes on, what needs people, timeline and history."""

from __future__ import annotations

from typing import Any

import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.activity import (
    GetActivity,
    GetDecisions,
    GetPipelineHistory,
    GetTimeline,
    ListPipelineSummaries,
    SearchJobs,
    SearchRuns,
    Timeline,
)
from titan.api.budgets import SetBudget
from titan.api.jobs import FinishAttempt
from titan.api.pipelines import SavePipeline
from titan.api.runs import AddJobs, RetryJob
from titan.api.schedules import ListSchedules, PauseSchedule, SetSchedule
from titan.errors import UserError
from titan.fsm.kernel.events import AttemptAssigned
from titan.fsm.queries.views import read
from titan.ids import JobId, RunId
from titan.limits import GRID_JOBS_MAX, SEARCH_WORDS_MAX, TIMELINE_ROWS_MAX
from titan.master.http.activity import with_firings
from titan.master.metrics.throughput import waited_ms
from titan.spec.budgets import BudgetSpec
from titan.spec.model import ScheduleSpec

HOUR_MS = 3_600_000
ETL = (job("fetch", retries=0), job("load", "fetch", retries=0))


def work(machine: MachineDriver, run: RunId, name: str, *, ms: int, exit_code: int = 0) -> None:
    attempt = machine.assign(run, name)
    machine.now_ms += ms
    machine.do(FinishAttempt(attempt=attempt, exit_code=exit_code))


def etl(machine: MachineDriver, *, load_ms: int = 2000, exit_code: int = 0, **fields: Any) -> RunId:
    run = machine.submit(ETL, **{"name": "etl"} | fields)
    work(machine, run, "fetch", ms=1000)
    work(machine, run, "load", ms=load_ms, exit_code=exit_code)
    return run


def test_runs_are_found_by_all_conditions_together(machine: MachineDriver) -> None:
    old = etl(machine, name="Nightly-ETL", owner="Ada", labels={"team": "data", "env": "prod"})
    noon_ms = machine.now_ms
    new = etl(machine, exit_code=3, owner="grace", labels={"team": "data"}, agent_run_id="book")

    def found(**query: Any) -> list[str]:
        return [run.id for run in read(machine.state, SearchRuns(**query)).items]

    assert found(words=("etl",)) == found(labels=("team=data",)) == [new, old]
    assert found(words=("etl", "NIGHT")) == found(labels=("team=data", "env=prod")) == [old]
    assert found(words=("env",)) == found(owner="ad") == found(until_ms=noon_ms) == [old]
    assert found(name="etl") == found(state="FAILED") == found(since_ms=noon_ms) == [new]
    assert found(words=(new[-6:],)) == found(words=("book",)) == [new]
    assert found(words=(new[-3:],)) == found(owner="ada", state="FAILED") == []
    page = read(machine.state, SearchRuns(offset=1, limit=1))
    assert (page.total, [run.id for run in page.items]) == (2, [old])
    with pytest.raises(UserError, match="at most"):
        found(words=("a",) * (SEARCH_WORDS_MAX + 1))


def test_jobs_are_found_in_the_given_run_and_the_last_of_each_name(machine: MachineDriver) -> None:
    given, _, last = (machine.submit(ETL) for _ in range(3))
    found = read(machine.state, SearchJobs(word="OA", run=given))
    assert [(one.run, one.id) for one in found] == [(given, "load"), (last, "load")]


def test_a_failed_run_that_goes_on_is_at_both_jobs(machine: MachineDriver) -> None:
    run = machine.submit([job("bad", retries=0), job("slow")])
    machine.run_job(run, "bad", exit_code=1)
    machine.assign(run, "slow")
    now = read(machine.state, GetActivity())
    assert (now.failures[0].run.at, now.live[0].run.at) == (("bad",), ("slow",))


def test_a_row_says_where_its_run_failed_or_what_it_waits_for(machine: MachineDriver) -> None:
    machine.run_job(machine.submit(ETL), "fetch", exit_code=3)
    machine.run_job(machine.submit([job("a"), job("train", "a", requirement=("GPU",))]), "a")
    assert [(run.at, run.reason) for run in read(machine.state, SearchRuns()).items] == [
        (("train",), "waiting for a worker with GPU"),
        (("fetch",), "exit code 3"),
    ]


def test_the_nights_between_replays_are_not_part_of_what_a_run_took(machine: MachineDriver) -> None:
    run = etl(machine, exit_code=3)
    for exit_code in (3, 0):
        machine.wait(8 * HOUR_MS)
        machine.do(RetryJob(run=run, job=JobId("load")))
        work(machine, run, "load", ms=500, exit_code=exit_code)
    assert machine.run_view(run).took_ms == 4000


def test_the_expected_end_counts_from_the_start_of_the_running_job(machine: MachineDriver) -> None:
    for load_ms in (2000, 90_000, 3000):
        etl(machine, load_ms=load_ms)
    etl(machine, load_ms=1, exit_code=1)
    run = machine.submit(ETL, name="etl")
    work(machine, run, "fetch", ms=HOUR_MS)
    assert read(machine.state, GetActivity()).live[0].expected_end_ms == 0, "nothing runs"
    machine.assign(run, "load")
    [live] = read(machine.state, GetActivity()).live
    assert (live.run.at, live.expected_end_ms) == (("load",), machine.now_ms + 3000)


def test_failures_come_once_a_pipeline_and_recovered_ones_last(machine: MachineDriver) -> None:
    etl(machine, exit_code=1)
    since_ms = machine.now_ms + 1
    broken = [etl(machine, exit_code=code) for code in (1, 0, 1)]
    mended = [etl(machine, name="report", exit_code=code) for code in (1, 0)]
    failures = read(machine.state, GetActivity(since_ms=since_ms)).failures
    assert [(one.run.id, one.count, one.has_recovered) for one in failures] == [
        (broken[2], 2, False),
        (mended[0], 1, True),
    ]


def test_a_budget_needs_people_once_and_until_it_is_raised(machine: MachineDriver) -> None:
    queued, gated = (
        machine.submit([job("a")], budget=BudgetSpec(jobs=1, on_limit=mode))
        for mode in ("queue", "gate")
    )
    for run in (queued, gated):
        machine.do(AddJobs(run=run, jobs=(job("b"),)))
    machine.wait(10)
    machine.wait(10)
    asked = read(machine.state, GetDecisions())
    assert [one.id for one in asked.budgets] == [queued]
    assert ([one.run for one in asked.gates], asked.total) == ([gated], 2)
    machine.do(SetBudget(budget=queued, limit=BudgetSpec(jobs=5)))
    assert read(machine.state, GetDecisions()).budgets == []


def test_runs_close_together_are_one_bar_that_shows_a_failure(machine: MachineDriver) -> None:
    etl(machine, name="too-old")
    machine.now_ms = since_ms = (machine.now_ms // HOUR_MS + 1) * HOUR_MS
    runs = [etl(machine, exit_code=code) for code in (0, 1, 0)]
    machine.wait(HOUR_MS)
    live = machine.submit(ETL, name="etl")
    [row] = read(machine.state, GetTimeline(since_ms=since_ms)).rows
    assert [(bar.run, bar.count, bar.failed, bar.until_ms) for bar in row.bars] == [
        (runs[1], 3, 1, since_ms + 9000),
        (live, 1, 0, 0),
    ]
    for number in range(TIMELINE_ROWS_MAX):
        machine.submit(ETL, name=f"other-{number}")
    many = read(machine.state, GetTimeline(since_ms=since_ms))
    assert (len(many.rows), many.is_cut) == (TIMELINE_ROWS_MAX, True)


def test_coming_firings_are_thinned_and_paused_ones_left_out(machine: MachineDriver) -> None:
    machine.now_ms = now_ms = (machine.now_ms // HOUR_MS + 1) * HOUR_MS
    for name, cron in {"hourly": "30 * * * *", "often": "* * * * * *", "off": "* * * * *"}.items():
        machine.do(SavePipeline(name=name, jobs=ETL))
        machine.do(SetSchedule(name=name, pipeline=name, spec=ScheduleSpec(cron=cron)))
    machine.do(PauseSchedule(name="off", is_paused=True))
    hourly, often = with_firings(
        Timeline(rows=[], is_cut=False),
        schedules=read(machine.state, ListSchedules()),
        ahead=range(now_ms, now_ms + 2 * HOUR_MS, HOUR_MS // 6),
    ).rows
    assert [(one.at_ms - now_ms) / HOUR_MS for one in hourly.firings] == [0.5, 1.5]
    assert len(often.firings) == 12


def test_the_history_has_each_job_in_each_run(machine: MachineDriver) -> None:
    runs = [etl(machine), etl(machine, load_ms=5, exit_code=1)]
    runs.append(machine.submit([job("fetch")], name="etl", parameters={"day": "monday"}))
    etl(machine, name="other")
    history = read(machine.state, GetPipelineHistory(name="etl"))
    assert [run.id for run in history.runs] == runs
    assert (history.usual_ms, history.parameters) == (3000, {"day": "monday"})
    assert [(one.id, one.usual_ms) for one in history.jobs] == [("fetch", 1000), ("load", 2000)]
    assert [one and one.took_ms for one in history.jobs[1].runs] == [2000, 5, None]
    assert read(machine.state, ListPipelineSummaries())[1].runs == history.runs


def test_the_history_of_a_wide_pipeline_keeps_what_failed(machine: MachineDriver) -> None:
    run = machine.submit([job(f"j{n}", retries=0) for n in range(GRID_JOBS_MAX + 50)])
    machine.run_job(run, last := f"j{GRID_JOBS_MAX + 49}", exit_code=1)
    history = read(machine.state, GetPipelineHistory(name="test"))
    assert (history.jobs[0].id, len(history.jobs), history.is_cut) == (last, GRID_JOBS_MAX, True)


def test_a_job_has_not_waited_before_it_was_added(machine: MachineDriver) -> None:
    run = machine.submit(ETL)
    machine.run_job(run, "fetch")
    machine.wait(HOUR_MS)
    machine.do(AddJobs(run=run, jobs=(job("late", "fetch"),)))
    machine.assign(run, "late")
    assert waited_ms(machine.state, machine.told(AttemptAssigned)[0]) is None
