"""What people see of schedules."""

from __future__ import annotations

import msgspec

from titan.api.paging import page_of_names
from titan.api.schedules import FiringView, GetSchedule, ListSchedules, ScheduleView
from titan.errors import NotFound
from titan.fsm.dates.schedules import state_of
from titan.fsm.schedules.firing import is_live
from titan.fsm.state.model import State
from titan.fsm.state.records import Firing, Schedule


def schedule_view(state: State, schedule: Schedule, *, with_firings: bool) -> ScheduleView:
    """A schedule as people see it."""
    asked = schedule.backfill
    return ScheduleView(
        name=schedule.name,
        spec=schedule.spec,
        pipeline=schedule.pipeline,
        version=schedule.version,
        parameters=schedule.parameters,
        owner=schedule.owner,
        is_paused=schedule.is_paused,
        last_nominal_ms=schedule.last_nominal_ms,
        queued=schedule.queue,
        live=tuple([run for run in schedule.live if is_live(state, run)]),
        backfill_until_ms=asked.until_ms if asked else 0,
        backfill_done_ms=asked.done_ms if asked else 0,
        firings=tuple([_firing(state, each) for each in schedule.firings] if with_firings else []),
        revision=schedule.revision,
        from_file=schedule.from_file,
        last=_firing(state, schedule.firings[-1]) if schedule.firings else None,
    )


def _firing(state: State, firing: Firing) -> FiringView:
    return FiringView(**msgspec.structs.asdict(with_outcome(state, firing)))


def with_outcome(state: State, firing: Firing) -> Firing:
    """A repair with another version starts a run in place of the first."""
    run = first = state.runs.get(firing.run)
    while run is not None and (new := state.runs.get(run.replaced_by)) and new.rerun_of == run.id:
        run = new
    if run is not None and run is not first:
        firing = msgspec.structs.replace(firing, run=run.id, why=f"repairs run {firing.run}")
    if run is None:
        return firing
    return msgspec.structs.replace(firing, state=state_of(run), marked=len(run.marks))


def list_schedules(state: State, query: ListSchedules) -> list[ScheduleView]:
    """Answers `ListSchedules`."""
    page = page_of_names(state.schedules, query)
    return [schedule_view(state, state.schedules[name], with_firings=False) for name in page]


def get_schedule(state: State, query: GetSchedule) -> ScheduleView:
    """Answers `GetSchedule`."""
    schedule = state.schedules.get(query.name)
    if schedule is None:
        raise NotFound(f"schedule '{query.name}' not found")
    return schedule_view(state, schedule, with_firings=True)
