"""Finds standstills: ready jobs that do not start, although a worker that could run them has free slots.

Waiting for what a running job holds is no standstill, because that job will end. Neither is a pause, a
delay or a declared limit, whose jobs are not in the lanes. `unserved.py` reports what no worker offers.
"""

from __future__ import annotations

from collections.abc import Generator, Hashable, Iterator
from itertools import islice
from typing import NamedTuple

from titan import limits
from titan.fsm.state.model import Attempt, State
from titan.sched.planner import Planner
from titan.sched.ready.lane import Lane
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.why.explain import binding_of_lane
from titan.sched.why.survey import survey
from titan.sched.workers import filters
from titan.sched.workers.fleet import pinned_load
from titan.sched.workers.worker_load import WorkerLoad


class Standstill(NamedTuple):
    """A lane that has not moved since `since_ms`."""

    job: ReadyJob  # which was its head then
    since_ms: int
    activity: Hashable = None  # of the free worker; it changes when a job starts or resumes there
    cause: str = ""


class Standstills:
    """Compares each look at the queue with the one before."""

    def __init__(self) -> None:
        self._lanes: dict[Lane, Standstill] = {}

    def found(self, planner: Planner, *, now_ms: int) -> Iterator[Standstill]:
        """Yield those that have lasted long enough, once for each account that waits in the lane."""
        for lane, still in self._lanes.items():
            is_long = now_ms - still.since_ms >= limits.STANDSTILL_MS
            if still.cause and is_long and planner.queue.find(still.job.seq) is not None:
                yield from (still._replace(job=job) for job in planner.queue.samples(lane))

    def look(self, state: State, planner: Planner, *, now_ms: int) -> Generator[None, None, None]:
        """Look at the queue. It yields between slices, while the state may change."""
        queue, lanes = planner.queue, dict[Lane, Standstill]()
        workers = (yield from _kinds_of_workers(state, planner)) if queue.lanes else {}
        for lane in list(islice(queue.lanes.values(), limits.ATTENTION_LANES_MAX)):
            yield
            if not lane.size or (load := _free_worker(state, planner, lane, workers)) is None:
                continue
            activity = load.id, *((one.id, one.returns) for one in _tasks_on(state, load))
            known = self._lanes.get(lane)
            if known is None or known.activity != activity or queue.find(known.job.seq) is None:
                lanes[lane] = Standstill(queue.head(lane), now_ms, activity)
                continue
            is_wide = lane.need.nodes > 1
            sample = (yield from survey(state, planner.fleet, lane)) if is_wide else {load: 1}
            code, cause = binding_of_lane(state, planner, lane, sample=sample)
            if code != "nodes":  # Too few workers exist.
                lanes[lane] = known._replace(cause=cause)
        self._lanes = lanes


def _kinds_of_workers(
    state: State, planner: Planner
) -> Generator[None, None, dict[WorkerLoad, bool]]:
    """Return one open worker of each kind, and whether it is busy."""
    kinds: dict[Hashable, tuple[WorkerLoad, bool]] = {}
    for number, load in enumerate(list(planner.fleet.loads.values()), start=1):
        if (closed := filters.closed(load)) in ("", "resting"):
            is_busy = _is_busy(state, load)
            kind = load.offer, load.capabilities, closed, is_busy, load.used, load.lenders
            kinds.setdefault(kind, (load, is_busy))
        if number % limits.WORKERS_PER_TURN == 0:
            yield
    return dict(kinds.values())


def _tasks_on(state: State, load: WorkerLoad) -> Iterator[Attempt]:
    worker = state.workers.get(load.id)
    attempts = map(state.attempts.__getitem__, () if worker is None else worker.live)
    return (one for one in attempts if one.job not in state.runs[one.run].services)


def _is_busy(state: State, load: WorkerLoad) -> bool:
    """Return whether the worker runs a job that will end. Services and waiting tasks may never end."""
    return any(attempt.lent is None for attempt in _tasks_on(state, load))


def _free_worker(
    state: State, planner: Planner, lane: Lane, workers: dict[WorkerLoad, bool]
) -> WorkerLoad | None:
    """Return a suitable worker whose free slots the lane does not get, unless running jobs explain it."""
    need, pinned = lane.need, pinned_load(planner.fleet, lane)
    candidates = workers if pinned is None else {pinned: _is_busy(state, pinned)}

    def is_suitable(load: WorkerLoad) -> bool:
        return not filters.is_unfit(load, need) and not filters.too_small(load, need)

    is_waiting_its_turn = any(is_suitable(load) for load, is_busy in candidates.items() if is_busy)
    is_cluster_busy = any(workers.values())
    # Most lanes wait their turn, and only workers with waiting tasks can then hold them up.
    suspects = [load for load in candidates if load.lenders or not is_waiting_its_turn]
    for load in filter(is_suitable, suspects):
        if filters.lacks_slots(load, need):
            continue
        # A worker that no filter refuses may be reserved for a job that waits for other workers.
        may_be_reserved = is_cluster_busy and filters.trace(load, need) is None
        if filters.has_too_many_lenders(load, need) or not (is_waiting_its_turn or may_be_reserved):
            return load
    return None
