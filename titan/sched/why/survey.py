"""Reduces a large fleet, in slices, to the few workers that explain why the jobs of one lane wait.

Workers that the filters judge alike form a group. Of each, an explanation names only the first ones and
those with the most of a resource, and counts the rest.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Hashable, Mapping
from functools import partial
from operator import attrgetter, methodcaller

from titan import limits
from titan.fsm.state.model import State
from titan.sched.ready.lane import Lane
from titan.sched.workers import filters
from titan.sched.workers.fleet import Fleet
from titan.sched.workers.worker_load import WorkerLoad

Sample = Mapping[
    WorkerLoad, int
]  # in order of ID, each with the number of workers that it stands for


def whole(fleet: Fleet) -> Sample:
    """Return the sample in which every worker stands for itself."""
    return {fleet.loads[worker]: 1 for worker in sorted(fleet.loads)}


def survey(state: State, fleet: Fleet, lane: Lane) -> Generator[None, None, Sample]:
    """Yield between slices of the fleet, which may change meanwhile, and return the sample."""
    if len(fleet.loads) <= (size := limits.WORKERS_PER_TURN):
        return whole(fleet)
    names, group_of = sorted(fleet.loads), partial(_group_of, state, lane)
    groups, counts = defaultdict[Hashable, list[WorkerLoad]](list), Counter[Hashable]()
    for start in range(0, len(names), size):
        for load in filter(None, map(fleet.loads.get, names[start : start + size])):
            groups[group := group_of(load)].append(load)
            counts[group] += 1
        for loads in groups.values():
            if rest := loads[limits.WHY_WORKERS_MAX :]:
                largest = (max(rest, key=measure) for measure in _measures(lane))
                loads[limits.WHY_WORKERS_MAX :] = dict.fromkeys(largest)
        yield
    sample: dict[WorkerLoad, int] = {}
    for group, loads in groups.items():
        current = [fleet.loads[load.id] for load in loads if load.id in fleet.loads]
        sample.update(dict.fromkeys(current, 1))
        if unchanged := next((load for load in current if group_of(load) == group), None):
            sample[unchanged] += counts[group] - len(loads)
    return {load: sample[load] for load in sorted(sample, key=attrgetter("id"))}


def _group_of(state: State, lane: Lane, load: WorkerLoad) -> Hashable:
    need = lane.need
    return (
        filters.closed(load),
        load.mode,
        filters.lacks_tags(load.capabilities, need.requirement),
        filters.policy_refuses(load, need),
        filters.too_small(load, need),
        filters.lacks_room(load, need) or filters.lacks_slots(load, need),
        filters.lacks_port(load, state, port=lane.port, service=lane.service),
    )


def _measures(lane: Lane) -> list[Callable[[WorkerLoad], int]]:
    """Return the quantities of which an explanation may state the largest."""
    names = [name for name, _ in lane.need.others]
    return [
        attrgetter("slots"),
        attrgetter("ends_ms"),
        lambda load: load.slots - load.used,
        *(methodcaller("free_of", name) for name in names),
        *(partial(_total_of, name) for name in names),
    ]


def _total_of(name: str, load: WorkerLoad) -> int:
    return load.totals.get(name, 0)
