"""A run as a column of a pipeline's grid, with each fan-out folded into one cell."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import islice

from titan.api.activity import PastJob
from titan.api.fanouts import FAILED, fan_out_state, is_folded
from titan.api.states import JobState
from titan.fsm.activity.history import past_job
from titan.fsm.results.callers import is_left_behind
from titan.fsm.rules.fan_outs import group_of, has_key
from titan.fsm.state.model import Job, Run
from titan.ids import JobId
from titan.limits import FOLDED_JOBS_PER_TURN, GRID_JOBS_MAX

Cells = dict[str, PastJob]


def fold(run: Run, cells: Cells) -> Iterator[None]:
    """Fills `cells`, and yields after each part of the work."""
    jobs = run.jobs.copy()  # the run may grow meanwhile
    groups: dict[str, list[Job]] = defaultdict(list)
    for at, job in enumerate(jobs.values(), start=1):
        if job.state is JobState.COMPLETED or not is_left_behind(run, job):
            groups[group_of(job) or job.id].append(job)
        if not at % FOLDED_JOBS_PER_TURN:
            yield
    for at, (name, members) in enumerate(groups.items(), start=1):
        own = jobs.get(JobId(name))
        items = [job for job in members if job is not own]
        if items and (is_folded(name, len(items)) or has_key(items[0])):
            cells[name] = _fan_out(run, own, items)
        else:
            cells.update((job.id, past_job(run, job)) for job in members)
        if not at % FOLDED_JOBS_PER_TURN:
            yield
    shown = {*islice(cells, GRID_JOBS_MAX + 1), *failed_in(cells)[:GRID_JOBS_MAX]}
    for name in [name for name in cells if name not in shown]:
        del cells[name]


def _fan_out(run: Run, own: Job | None, items: list[Job]) -> PastJob:
    counts = Counter(job.state for job in items)
    state = fan_out_state(counts, foreach="" if own is None else own.state)
    started_ms = min((job.started_ms for job in items if job.started_ms), default=0)
    has_run = started_ms and all(one.is_over for one in counts)
    took_ms = max(job.ended_ms for job in items) - started_ms if has_run else 0
    marked = sum(job.id in run.marks for job in items) if run.marks else 0
    return PastJob(state, took_ms, {one.value: count for one, count in counts.items()}, marked)


def failed_in(cells: Cells) -> list[str]:
    """Including those that were marked afterwards."""
    return [name for name, cell in cells.items() if cell.state in FAILED or cell.marked]
