"""Parameters, origin and fan-outs in the views of runs, and the grids that are made of them."""

from __future__ import annotations

from datetime import date
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.fsm.driver import MachineDriver, call, job
from tests.fsm.test_foreach import split
from titan.api.activity import SearchRuns
from titan.api.fanouts import failures, finished_of, items_of, with_item
from titan.api.jobs import ListJobs
from titan.api.origins import origin_words, parameter_words
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.runs import GetRun, ListRuns, RetryJob
from titan.api.schedules import BackfillSchedule, FireSchedule, SetSchedule
from titan.calls.values import encode_argument, encode_call
from titan.cli.display.job_table import print_folded
from titan.errors import NotFound, UserError
from titan.fsm.budgets.views import _counts
from titan.fsm.queries.views import read
from titan.ids import JobId, RunId, new_run_id
from titan.limits import FOLDED_CALLS_MIN, SHOWN_VALUE_CHARS_MAX
from titan.master.history.reading import Reading
from titan.master.history.store import SegmentStore
from titan.master.http.folds import Folds
from titan.master.http.grid import (
    GridQuery,
    ParameterGrid,
    expected_dates,
    expected_times,
    get_grid,
)
from titan.spec.cron import Calendar
from titan.spec.model import Call, Input, ScheduleSpec

DAY_MS = 86_400_000


def listed(machine: MachineDriver, **query: Any) -> list[str]:
    found = [run.id for run in read(machine.state, ListRuns(**query))]
    assert found == [run.id for run in read(machine.state, SearchRuns(**query)).items]
    return found


def save(machine: MachineDriver) -> None:
    inputs = {"day": Input(), "region": Input(choices=("eu", "us", "apac"), default="eu")}
    machine.do(SavePipeline(name="etl", jobs=(job("load", retries=0),), inputs=inputs))


def start(machine: MachineDriver, exit_code: int = 0, **parameters: Any) -> RunId:
    run: RunId = machine.do(SubmitSaved(run=new_run_id(), name="etl", parameters=parameters))
    machine.run_job(run, "load", exit_code=exit_code)
    return run


def backfill(machine: MachineDriver, at_ms: int) -> RunId:
    revision = machine.state.schedules["daily"].revision
    machine.do(BackfillSchedule(name="daily", from_ms=at_ms, until_ms=at_ms + 1))
    fire = FireSchedule(
        name="daily", revision=revision, nominal_ms=at_ms, kind="backfill", is_last=True
    )
    return RunId(machine.do(fire)[1])


async def grid(machine: MachineDriver, **query: Any) -> ParameterGrid:
    api = SimpleNamespace(state=machine.state, read=partial(read, machine.state), folds=Folds())
    api.history = Reading(SegmentStore(Path(), machine, None), "")  # type: ignore[arg-type]
    asked = SimpleNamespace(path={"name": "etl"}, query=GridQuery(**query))
    return await get_grid(cast("Any", api), cast("Any", asked))


def states(found: ParameterGrid) -> dict[str, str | None]:
    return {one.value: one.run.state if one.run else None for one in found.columns}


def test_runs_are_found_by_parameter(machine: MachineDriver) -> None:
    eu = machine.submit([job("a")], parameters={"region": "eu", "n": 3, "dry": True})
    apac = machine.submit([job("a")], parameters={"region": "apac"}, labels={"n": "3"})
    assert listed(machine, parameters=("region=apac",)) == [apac]
    assert listed(machine, parameters=("region", "n=3", "dry=true")) == [eu]
    assert listed(machine, parameters=("region=",)) == []
    assert read(machine.state, SearchRuns(tags=("n=3",))).total == 2
    assert read(machine.state, SearchRuns(words=("apac",))).total == 1
    with pytest.raises(UserError, match="NAME=VALUE"):
        listed(machine, parameters=("=x",))


def test_parameters_are_masked_bounded_and_stay_text(machine: MachineDriver) -> None:
    given = {"api_token": "hunter2", "db": "pg://u:hunter2@h/d", "tokenizer": "a\nb\x1b[2J"}
    run = machine.submit([job("a")], parameters={**given, "sql": "x" * 5000})
    row, full = machine.run_view(run), read(machine.state, GetRun(run=run, full=True))
    assert "hunter2" not in f"{row}{full}{read(machine.state, SearchRuns())}"
    assert (row.parameters_cut, len(str(row.parameters["sql"]))) == (
        True,
        SHOWN_VALUE_CHARS_MAX + 1,
    )
    assert (full.parameters_cut, full.parameters["sql"]) == (False, "x" * 5000)
    assert parameter_words(full.parameters).startswith(
        r'api_token=***, db=pg://u:***@h/d, tokenizer="a\nb\u001b[2J", sql=xxx'
    )
    assert listed(machine, parameters=("api_token=hunter2",)) == []
    assert read(machine.state, SearchRuns(words=("hunter2",))).total == 0
    for text in ("x" * 5000, row.parameters["sql"]):
        assert listed(machine, parameters=(f"sql={text}",)) == [run]


def test_a_run_says_what_started_it(machine: MachineDriver) -> None:
    save(machine)
    machine.do(
        SetSchedule(name="daily", pipeline="etl", spec=ScheduleSpec(cron="@daily"), owner="x")
    )
    filled = backfill(machine, DAY_MS)
    parent = machine.submit([call("sub", "etl")], owner="ada")
    machine.wait(0)
    again = machine.submit([job("a")], owner="bob", rerun_of=parent)
    [child] = listed(machine, origin=f"parent:{parent}")
    assert [
        origin_words(machine.run_view(RunId(run))) for run in (filled, parent, child, again)
    ] == [
        "started by a backfill of schedule daily, pipeline version 1",
        "started by ada",
        f"started as a sub-run of job sub in run {parent}, pipeline version 1",
        f"started by bob as a rerun of {parent}",
    ]
    assert listed(machine, origin="rerun") == listed(machine, owner="BO") == [again]
    assert listed(machine, version=1) == [child, filled]
    assert listed(machine, origin="backfill:other") == []
    with pytest.raises(UserError, match="unknown origin"):
        listed(machine, origin="cron")


async def test_a_foreach_is_one_row_and_two_failures_are_two(
    machine: MachineDriver, capsys: pytest.CaptureFixture[str]
) -> None:
    run = split(machine, ["a.jpg", {"file": "b.jpg", "password": "x"}, [3]], retries=0)
    for at in range(3):
        machine.run_job(run, f"each.{at}", exit_code=at)
    machine.wait(0)
    view, jobs = machine.run_view(run), read(machine.state, ListJobs(run=run))
    assert (view.jobs["FAILED"], view.counts) == (3, {"COMPLETED": 2, "FAILED": 2})
    assert (finished_of(view), _counts([machine.run(run)])) == ((4, 4), view.counts)
    names = ['each.1 ("file=b.jpg, password=***")', "each.2 ([3])"]
    assert list(map(with_item, failures(jobs))) == names
    assert [one.id for one in items_of(jobs, group="each", text="JPG")] == ["each.1", "each.0"]
    with pytest.raises(NotFound):
        items_of(jobs, group="split")
    print_folded(jobs, {})
    printed = capsys.readouterr().out
    assert "each: 2 of 3 items failed" in printed
    assert ("b.jpg" in printed, "each.0" in printed) == (True, False)

    folds = Folds()
    for expected in ({"COMPLETED": 1, "FAILED": 2}, {"COMPLETED": 2, "FAILED": 1}):
        (_, row), _ = await folds.rows([machine.run(run)])
        assert row.runs[0] is not None
        assert (row.id, row.runs[0].state, row.runs[0].items) == ("each", "FAILED", expected)
        machine.do(RetryJob(run=run, job=JobId("each.1")))
        machine.wait(0)
        machine.run_job(run, "each.1")
        machine.wait(0)


async def test_calls_are_named_by_their_arguments_and_many_fold(machine: MachineDriver) -> None:
    def one(name: str, args: bytes, serializer: str = "") -> Any:
        return job(name, argv=(), shell=b"", call=Call("m", "f", args, serializer=serializer))

    given = [encode_argument(value, "") for value in (Path("a.csv"), (1, date(2026, 1, 2)), b"")]
    args = encode_call(given, {"api_key": encode_argument("x", "")})
    many = [one(f"f-{at}", args) for at in range(FOLDED_CALLS_MIN)]
    run = machine.submit([*many, one("g", b"\xc1"), one("t.g.0123456789ab-2", args, "pickle")])
    jobs = read(machine.state, ListJobs(run=run))
    assert [(view.group, view.item) for view in jobs[-3:]] == [
        ("f()", "a.csv, [1, 2026-01-02], …, api_key=***"),
        ("g()", ""),
        ("t.g()", ""),
    ]
    rows, _ = await Folds().rows([machine.run(run)])
    assert [row.id for row in rows] == ["f()", "g", "t.g()"]
    mapped = [one(f"t.g.map.{key * 12}.g.{key * 12}", args) for key in "ab"]
    runs = [machine.run(machine.submit([call])) for call in mapped]
    rows, _ = await Folds().rows([machine.run(run), *runs])
    assert [row.id for row in rows if all(row.runs)] == ["t.g()"]


async def test_a_grid_shows_missing_dates_and_unused_choices(machine: MachineDriver) -> None:
    save(machine)
    start(machine, 1, day="2026-02-27")
    start(machine, day="2026-02-27")
    start(machine, 1, day="2026-03-01", region="us")
    start(machine, day="2026-03-01")  # another region does not hide that failure
    days = {"2026-02-27": "COMPLETED", "2026-02-28": None, "2026-03-01": "FAILED"}
    assert states(await grid(machine, by="day")) == days
    assert states(await grid(machine, by="day", param=("region=us",))) == days | {
        "2026-02-27": None
    }
    failed = (await grid(machine, by="day")).columns[2]
    assert failed.parameters == {"day": "2026-03-01", "region": "us"}
    regions = await grid(machine, by="region")
    assert states(regions) == {"eu": "COMPLETED", "us": "FAILED", "apac": None}
    assert regions.columns[2].parameters == {"region": "apac"}
    assert regions.jobs[0].runs[2] is None
    later = await grid(machine, by="day", until="2026-03-02", limit=2)
    assert (states(later), later.omitted) == ({"2026-03-01": "FAILED", "2026-03-02": None}, 1)


async def test_a_masked_or_shortened_value_cannot_be_backfilled(machine: MachineDriver) -> None:
    save(machine)
    for day in ("x" * 500, "s3://u:hunter2@b", "plain"):
        start(machine, day=day)
    found = await grid(machine, by="day")
    assert [one.parameters for one in found.columns] == [{"day": "plain", "region": "eu"}, {}, {}]
    assert "hunter2" not in str(found)


async def test_a_grid_shows_the_times_that_a_schedule_missed(machine: MachineDriver) -> None:
    save(machine)
    machine.do(SetSchedule(name="daily", pipeline="etl", spec=ScheduleSpec(cron="@daily")))
    backfill(machine, 2 * DAY_MS)
    found = await grid(machine, schedule="daily", until="1970-01-04", limit=3)
    assert states(found) == {str(DAY_MS): None, str(2 * DAY_MS): "PENDING", str(3 * DAY_MS): None}


@pytest.mark.parametrize(
    ("values", "missing"),
    [
        ("2025-11 2026-02", "2025-12 2026-01"),
        ("2026-01-01 2026-02-01 2026-04-01", "2026-03-01"),
        ("2026-01-05 2026-01-12 2026-01-26", "2026-01-19"),
        ("2024-02-28 2024-03-01 2024-02-30", "2024-02-29"),
    ],
)
def test_dates_keep_their_step(values: str, missing: str) -> None:
    found = expected_dates(values.split(), until=None, limit=25)
    assert [text for text in found if text not in values.split()] == missing.split()


def test_the_last_times_of_a_dense_schedule_are_found_long_after_them() -> None:
    calendar = Calendar("* * 0 1 1 *")  # each second of the year's first hour
    found = expected_times(calendar, since_ms=1, until_ms=300 * DAY_MS, limit=2)
    assert found == [3_598_000, 3_599_000]


@pytest.mark.parametrize("region", [Input(choices=("eu", "apac", "test")), Input(default="eu")])
async def test_a_date_that_lacks_a_choice_of_its_neighbors_is_incomplete(region) -> None:
    machine = MachineDriver()
    inputs = {"region": region}
    machine.do(SavePipeline(name="etl", jobs=(job("a"),), inputs=inputs))
    ran = {1: ("eu", "apac", "test"), 2: ("eu", "apac"), 4: ("eu",), 5: ("eu", "apac")}
    for day, regions in ran.items():
        for one in regions:
            given = {"date": f"2026-12-0{day}", "parameters": {"region": one}}
            machine.do(SubmitSaved(run=RunId(f"{one}{day}"), name="etl", **given))
    columns = (await grid(machine, by="run.date")).columns
    missing = [sorted(one["region"] for one in column.missing) for column in columns]
    assert missing == [[], [], ["apac", "eu"], ["apac"], []]
    assert [len(column.starts) for column in columns] == [3, 2, 2, 1, 2]


async def test_a_run_with_other_parameters_does_not_stand_for_its_date() -> None:
    machine = MachineDriver()
    machine.do(SavePipeline(name="etl", jobs=(job("a"),), inputs={"target": Input(default="real")}))
    machine.do(SetSchedule(name="etl", pipeline="etl", spec=ScheduleSpec(cron="0 0 * * *")))
    for run, day, target in ("real", 1, "real"), ("trial", 1, "test"), ("alone", 2, "test"):
        given = {"date": f"2026-12-0{day}", "parameters": {"target": target}}
        machine.do(SubmitSaved(run=RunId(run), name="etl", **given))
    columns = (await grid(machine, by="run.date")).columns
    assert [one.run and one.run.id for one in columns] == ["real", None]
