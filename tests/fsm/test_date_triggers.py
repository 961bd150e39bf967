"""Dependencies by date: first dates and gaps, several times a day, explanations and deadlines."""

from __future__ import annotations

import pytest

from tests.fsm.driver import gate
from tests.reference.dates import DAY_MS, DAYS, Dated, noon_ms
from titan.api.jobs import FinishAttempt
from titan.api.pipelines import SavePipeline
from titan.api.repairs import RepairRun
from titan.api.runs import CancelRun
from titan.api.schedules import PauseSchedule
from titan.api.triggers import DeleteTrigger, GetTrigger, SetTriggers
from titan.fsm.activity.attention import conditions, open_failures
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.queries.views import read
from titan.fsm.state.model import Run
from titan.master.duties.event_triggers import command_for
from titan.spec import triggers as declared
from titan.spec.model import Input
from titan.spec.versions import needed_version

FRIDAY, SATURDAY, SUNDAY, MONDAY = DAYS
HOUR_MS = 3_600_000


class World(Dated):
    def __init__(self) -> None:
        super().__init__(namespace="team")
        for name in "abc":
            self.save(name)

    def finish(self, run: Run, *, exit_code: int = 0) -> None:
        while self.assign(run):
            job = next(job for job in run.jobs.values() if job.live)
            self.machine.do(FinishAttempt(attempt=job.live, exit_code=exit_code))

    def ran(self, name: str, day: str, *, exit_code: int = 0, **fields) -> Run:
        run = self.state.runs[self.start(name, day, **fields)]
        self.advance()
        self.finish(run, exit_code=exit_code)
        self.advance()
        return run

    def waits(self, name: str) -> list[tuple[str, ...]]:
        view = read(seen_from(self.state, "team"), GetTrigger(name=f"{name}.dates"))
        return [
            (one.date, why.pipeline, why.date, why.why) for one in view.dates for why in one.missing
        ]

    def late(self) -> list[str]:
        found = conditions(self.state, now_ms=self.machine.now_ms)
        return [one.subject for one in found if (one.kind, one.namespace) == ("deadline", "team")]


@pytest.fixture
def world() -> World:
    return World()


def test_a_date_says_which_upstream_it_lacks_and_other_namespaces_do_not_count(
    world: World,
) -> None:
    world.depend("c", upstream=["a", "b"])
    world.ran("a", FRIDAY)
    world.ran("b", SATURDAY, exit_code=1)
    world.namespace = "default"
    world.save("b")
    world.ran("b", FRIDAY)
    assert not world.runs("c")
    assert world.waits("c") == [
        (FRIDAY, "b", FRIDAY, "has no run"),
        (SATURDAY, "a", SATURDAY, "has no run"),
        (SATURDAY, "b", SATURDAY, "is FAILED"),
    ]


def test_the_first_date_starts_and_a_gap_waits_until_it_is_filled(world: World) -> None:
    world.depend("a", previous_date=True)
    assert world.ran("a", FRIDAY).ended_ms
    sunday = world.ran("a", SUNDAY)
    assert world.waits("a") == [(SUNDAY, "a", SATURDAY, "has no run")]
    assert SATURDAY in world.machine.view(sunday.id, "read").reason
    world.ran("a", SATURDAY)
    assert not sunday.is_held


def test_runs_that_wait_behind_a_gap_do_not_keep_its_backfill_from_starting(world: World) -> None:
    world.depend("a", previous_date=True)
    world.schedule("a")
    world.ran("a", FRIDAY)
    world.machine.wait(5 * DAY_MS)
    world.fire()
    assert [run.is_held for run in world.runs("a")] == [False, *[True] * 5]
    world.backfill("a", SATURDAY, SATURDAY)
    world.fire()
    assert world.runs("a", SATURDAY)


def test_one_dates_success_does_not_hide_anothers_failure(world: World) -> None:
    failed = world.ran("a", FRIDAY, exit_code=1)
    world.ran("a", SATURDAY)
    assert list(open_failures(world.state, now_ms=world.machine.now_ms)) == [[failed]]


def test_a_schedules_previous_date_skips_the_days_on_which_it_does_not_fire(world: World) -> None:
    world.depend("a", previous_date=True)
    world.schedule("a", "30 0 * * 1-5")
    world.ran("a", FRIDAY, exit_code=1)
    world.machine.wait(2 * DAY_MS)
    world.fire()
    assert world.waits("a") == [(MONDAY, "a", FRIDAY, "is FAILED")]


def test_an_upstream_that_runs_several_times_a_day_must_succeed_each_time(world: World) -> None:
    world.schedule("a", "0 15,18,21 * * *")
    world.depend("c", upstream="a", previous_date=True)
    for exit_code in (0, 1, 0):
        assert not world.advance()
        world.machine.wait(3 * HOUR_MS)
        world.fire()
        world.finish(world.runs("a")[-1], exit_code=exit_code)
    assert world.waits("c") == [(SATURDAY, "a", SATURDAY, "is FAILED")]
    world.ran("a", "", rerun_of=world.runs("a")[1].id)
    [run] = world.runs("c")
    assert (run.interval.start[:16], run.interval.end[:16]) == (
        f"{FRIDAY}T21:00",
        f"{SATURDAY}T21:00",
    )


def test_the_intervals_below_upstreams_at_different_hours_do_not_overlap(world: World) -> None:
    world.schedule("a", "0 0 * * *")
    world.schedule("b", "0 4 * * *")
    world.depend("c", upstream=["a", "b"])
    for _ in range(2):
        world.machine.wait(DAY_MS)
        world.fire()
        for name in "ab":
            world.finish(world.runs(name)[-1])
        world.advance()
    first, second = (run.interval for run in world.runs("c"))
    assert first.end == second.start == world.runs("a")[-1].interval.start


def test_an_outdated_run_says_so_and_is_replaced_without_the_cache(world: World) -> None:
    def save(rate: int) -> None:
        world.save(
            "c", inputs={"rate": Input("int", default=rate), "to": Input("string", required=True)}
        )

    save(1)
    world.ran("a", FRIDAY)  # before the trigger: it counts, but starts nothing
    world.depend("c", upstream="a")
    assert not world.advance()
    old = world.ran("c", FRIDAY, parameters={"to": "x"})
    assert world.machine.run_view(old.id).dependency is None
    world.do(CancelRun(run=world.start("a", FRIDAY)))  # it has changed nothing
    assert not world.advance()
    world.ran("a", FRIDAY, exit_code=1)
    assert world.machine.run_view(old.id).dependency.is_outdated
    save(2)
    world.ran("a", FRIDAY)
    [_, new] = world.runs("c")
    assert (new.date, new.repeats_date, new.parameters) == (FRIDAY, True, {"rate": 2, "to": "x"})
    world.do(CancelRun(run=new.id))
    assert not world.advance()


def test_a_held_run_opens_no_gate_until_its_trigger_is_deleted(world: World) -> None:
    world.do(SavePipeline(name="c", jobs=(gate("ok"),)))
    world.depend("c", upstream="a")
    run = world.start("c", FRIDAY)
    world.machine.wait(1000)
    assert world.machine.states(run) == {"ok": "PENDING"}
    world.do(DeleteTrigger(name="c.dates"))
    world.machine.wait(1000)
    assert (world.machine.states(run), world.state.ledgers) == ({"ok": "WAITING"}, {})


def test_cycles_are_refused_or_end(world: World) -> None:
    world.depend("b", upstream="a")
    world.depend("c", upstream="b")
    for name in "ac":
        cycle = SetTriggers(pipeline="a", triggers=declared.read({"dates": {"upstream": name}}))
        assert world.machine.refuse(cycle, namespace="team") == "invalid"
    world.do(SetTriggers(pipeline="a", triggers=declared.read({"back": {"pipeline": "b"}})))
    world.do(DeleteTrigger(name="c.dates"))
    [back] = [one for one in world.state.triggers.values() if one.spec.on == "pipeline"]
    world.start("a", FRIDAY)
    while live := [run for run in world.runs() if not run.ended_ms]:
        world.finish(live[0])
        world.advance()
        for subject in list(back.waiting):
            world.machine.do(command_for(world.state, back, subject))
        assert len(world.runs()) < 20
    assert {run.date for run in world.runs()} == {FRIDAY}


def test_a_deadline_counts_from_the_scheduled_time_even_if_no_run_started(world: World) -> None:
    world.schedule("a")
    world.do(PauseSchedule(name="a", is_paused=True))
    world.depend("a", deadline="6h")
    world.depend("c", upstream="a", deadline="8h")
    midnight_ms = noon_ms(SUNDAY) - 13 * HOUR_MS  # in Berlin, before the clocks change
    for hours, late in ((6.4, []), (6.5, ["a"]), (8.5, ["a", "c"])):
        world.machine.now_ms = midnight_ms + round(hours * HOUR_MS)
        assert world.late() == [f"{name} {SUNDAY}" for name in late]
    world.ran("a", SUNDAY)
    assert world.late() == [f"c {SUNDAY}"]
    world.finish(world.runs("c")[0])
    assert not world.late()


def test_the_declaration_is_written_as_it_is_read_and_needs_version_8() -> None:
    found = declared.read({"dates": {"upstream": ["a"], "previous_date": True, "deadline": "6h"}})
    assert declared.read(declared.written(found)) == found
    assert needed_version(SetTriggers(pipeline="c", triggers=found)) == 8


@pytest.mark.parametrize(
    "wrong",
    [
        {"x": {"upstream": []}},
        {"x": {"upstream": "etl-*"}},
        {"x": {"upstream": "a", "pipeline": "b"}},
        {"x": {"upstream": "a", "when": "True"}},
        {"x": {"upstream": "a"}, "y": {"deadline": "1h"}},
    ],
)
def test_what_a_date_trigger_cannot_do_is_refused(wrong: dict) -> None:
    with pytest.raises(ValueError, match=r"upstream|when"):
        declared.read(wrong)


def test_a_repair_with_the_latest_version_takes_the_parameters_of_today_s_trigger(world) -> None:
    def deploy(text: str) -> None:
        world.save("c", inputs={"to": Input("string", default=text)})
        world.depend("c", **{"upstream": "a", "with": {"to": text + "${{ event.date }}"}})

    deploy("old ")
    world.ran("a", FRIDAY)
    world.finish(world.runs("c")[0], exit_code=1)
    deploy("new ")
    world.do(RepairRun(run=world.runs("c")[0].id, version=3))
    assert world.runs("c")[-1].parameters == {"to": f"new {FRIDAY}"}
