"""Grids, comparisons and schedules tell a marked job from one that has succeeded."""

from __future__ import annotations

from tests.fsm.driver import MachineDriver, job
from tests.fsm.test_inputs import play
from tests.reference.dates import DAYS, Dated, noon_ms
from titan.api.activity import GetPipelineHistory
from titan.api.pipelines import SavePipeline
from titan.api.repairs import RepairRun
from titan.api.schedules import GetSchedule, GetScheduledRuns
from titan.fsm.activity.history import past_run
from titan.fsm.archive.rows import outline_of
from titan.fsm.queries.views import read
from titan.master.http.comparison import compare
from titan.master.http.folds import Folds

FAILS = {"exit_code": 1}


async def test_grids_and_comparisons_show_marks() -> None:
    machine = MachineDriver()
    machine.join(slots=8)
    jobs = [job("good"), job("load", retries=0), job("each", retries=0, foreach_items=b"[1,2]")]
    names = [machine.submit(jobs) for _ in range(2)]
    play(machine, names[0])
    play(machine, names[1], load=FAILS, each=FAILS)
    machine.do(RepairRun(run=names[1], action="succeed", by="ann"))
    play(machine, names[1])
    clean, marked = runs = [machine.state.runs[name] for name in names]
    assert clean.state == marked.state == "COMPLETED"

    history = read(machine.state, GetPipelineHistory(name=marked.name))
    assert [one.marked for one in history.runs] == [0, 3]
    assert past_run(outline_of(marked)).marked == 3  # as the archive lists it
    for rows, item in ((history.jobs, {"each.0": 1}), ((await Folds().rows(runs))[0], {"each": 2})):
        found = {row.id: row.runs[1].marked for row in rows}
        assert found.items() >= {"good": 0, "load": 1, **item}.items()
        assert not any(row.runs[0].marked for row in rows)

    first, *others = (await compare(machine.state, marked, base=clean)).jobs
    assert (first.id, first.before.mark, first.after.mark.by) == ("load", None, "ann")
    assert [one.id for one in others if one.after.mark] == ["each.0", "each.1"]


def test_a_schedule_shows_the_marks_of_its_runs() -> None:
    world = Dated()
    world.do(SavePipeline(name="p", jobs=(job("a", retries=0),)))
    world.schedule("p")
    world.backfill("p", DAYS[1], DAYS[1])
    world.fire()
    [run] = world.runs()
    play(world.machine, run.id, a=FAILS)
    world.do(RepairRun(run=run.id, action="succeed"))
    [time] = world.read(GetScheduledRuns(name="p", times=((noon_ms(DAYS[1]), DAYS[1]),)))
    [firing] = world.read(GetSchedule(name="p")).firings
    assert [(one.state, one.marked) for one in (time, firing)] == [("COMPLETED", 1)] * 2
