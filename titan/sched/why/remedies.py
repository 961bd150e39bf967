"""Changes that might start a job, the smallest first. Guesses: `what_if.py` tells which are right."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from titan.fsm.state.model import Worker
from titan.fsm.state.records import Pool
from titan.ids import AttemptId, WorkerId
from titan.limits import SLOTS_PER_WORKER_MAX
from titan.sched.demand import Need, need_of
from titan.sched.explain_types import Remedy
from titan.sched.pools.autoscale import AT_MAX, Standing, offered, pool_lacks
from titan.sched.ready.lane import LaneKey
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.reserving.backfill import holds_of
from titan.sched.why.time_limits import about
from titan.sched.workers import filters
from titan.sched.workers.worker_load import WorkerLoad
from titan.spec.gpu_shares import MILLI, taken, with_parts
from titan.spec.messages import amount_of
from titan.spec.model import DEFAULT_CAPABILITY

SEATS_TRIED_MAX = 3  # workers of one kind of trouble; the others are no closer
SEATS_LOOKED_MAX = 256  # workers whose attempts are counted, to find where the fewest must end
NAMED_MAX = 3  # jobs or workers named in a text; the rest is counted


def some(names: Sequence[str]) -> str:
    """A few of the names, and how many more there are."""
    shown = ", ".join(names[:NAMED_MAX])
    rest = len(names) - NAMED_MAX
    return f"{shown} and {rest} more" if rest > 0 else shown


def candidates(
    need: Need,
    *,
    loads: Sequence[WorkerLoad],
    workers: Mapping[WorkerId, Worker],
    pools: Sequence[Pool],
    standings: Mapping[str, Standing],
    ahead: Sequence[tuple[ReadyJob, LaneKey]],
    now_ms: int,
) -> Iterator[Remedy]:
    """What to try, in order."""
    able = [
        load
        for load in loads
        if not filters.is_unfit(load, need) and not filters.too_small(load, need)
    ]
    yield from _rests(able, now_ms=now_ms)
    yield from _launches(need, pools, standings)
    yield from _openings(able)
    yield from _frees(need, able, workers)
    yield from _connections(able)
    yield from _raises(need, pools, standings)
    yield from _priority(ahead)
    yield from _newcomers(need, ahead)
    yield from _frees_with_priority(_frees(need, able, workers), ahead)


def _rests(able: Iterable[WorkerLoad], *, now_ms: int) -> Iterator[Remedy]:
    for load in [load for load in able if filters.closed(load) == "resting"][:SEATS_TRIED_MAX]:
        after_ms = max(0, load.rests_until_ms - now_ms)
        text = f"fixing worker {load.id}: {load.trouble}" if load.trouble else "a moment"
        yield Remedy(kind="rest", text=text, worker=load.id, after_ms=after_ms)


def _openings(able: Iterable[WorkerLoad]) -> Iterator[Remedy]:
    closed = [load for load in able if filters.closed(load) in ("cordoned", "draining")]
    closed.sort(key=lambda load: (load.mode, load.used - load.slots, load.id))
    for load in closed[:SEATS_TRIED_MAX]:
        yield Remedy(kind="open", text=f"uncordon worker {load.id}", worker=load.id)


def _connections(able: Iterable[WorkerLoad]) -> Iterator[Remedy]:
    away = [load for load in able if filters.closed(load) in ("offline", "no_session")]
    for load in away[:SEATS_TRIED_MAX]:
        text = f"worker {load.id} reconnecting"
        yield Remedy(kind="connect", text=text, worker=load.id)


def _frees(
    need: Need, able: Sequence[WorkerLoad], workers: Mapping[WorkerId, Worker]
) -> Iterator[Remedy]:
    """The fewest attempts whose end makes room on one worker; then everything that it holds."""
    found = []
    open_seats = [load for load in able if not filters.closed(load)]
    for load in open_seats[:SEATS_LOOKED_MAX]:
        if load.held:
            ends = _enough(need, load, workers[load.id])
            if ends:
                found.append((len(ends), load.id, load, ends))
    found.sort(key=lambda one: one[:2])
    for _, _, load, ends in found[:SEATS_TRIED_MAX]:
        yield _free(need, load, ends)
    for _, _, load, ends in found[:1]:
        if len(ends) < len(load.held):
            yield _free(need, load, tuple(load.held))


def _enough(need: Need, load: WorkerLoad, record: Worker) -> tuple[AttemptId, ...]:
    """Attempts whose end makes room, the oldest first; empty when proposals on their way are in the way."""
    empty = load.with_only(record, (hold for _, hold in holds_of(load)))
    ends: list[AttemptId] = []
    for attempt, hold in load.held.items():
        if (hold.is_lent and not filters.kept_by_lenders(empty, need)) or not _helps(
            need, empty, hold.need
        ):
            continue
        empty.give(hold)
        ends.append(attempt)
        if not filters.lacks_room(empty, need) and not filters.lacks_slots(empty, need):
            return tuple(ends)
    return ()


def _helps(need: Need, load: WorkerLoad, held: Need) -> bool:
    """Whether the end of what takes `held` gives back something that is missing."""
    if load.count >= load.count_max or filters.kept_by_lenders(load, need):
        return True
    if filters.lacks_slots(load, need) and held.slots:
        return True
    asked = taken(need.others, load.totals)
    names = [name for name, amount in asked if amount > load.free.get(name, 0)]
    if filters.lacks_card(load, need):
        names.append(MILLI)
    return any(name in names for name, _ in taken(held.others, load.totals))


def _free(need: Need, load: WorkerLoad, ends: tuple[AttemptId, ...]) -> Remedy:
    jobs = tuple(load.held[attempt].job[1] for attempt in ends)
    what = amounts(need)
    verb = "ends" if len(jobs) == 1 else "end"
    names = some([f"'{name}'" for name in jobs])
    text = f"{what} free on worker {load.id}, which happens when {names} {verb}"
    return Remedy(kind="free", text=text, worker=load.id, attempts=ends, jobs=jobs)


def _launches(
    need: Need, pools: Sequence[Pool], standings: Mapping[str, Standing]
) -> Iterator[Remedy]:
    for pool in pools:
        standing = standings.get(pool.name)
        if standing is not None and standing.code != AT_MAX and not pool_lacks(pool, need):
            text = f"a worker of pool {pool.name}: {standing.text}"
            yield _of_pool(pool, kind="launch", text=text)


def _raises(
    need: Need, pools: Sequence[Pool], standings: Mapping[str, Standing]
) -> Iterator[Remedy]:
    for pool in pools:
        standing = standings.get(pool.name)
        if standing is not None and standing.code == AT_MAX and not pool_lacks(pool, need):
            text = f"raise the maximum of pool {pool.name} above {pool.workers_max}"
            yield _of_pool(pool, kind="raise_max", text=text)


def _of_pool(pool: Pool, *, kind: str, text: str) -> Remedy:
    return Remedy(
        kind=kind,
        text=text,
        pool=pool.name,
        capabilities=offered(pool),
        slots=pool.slots,
        resources=with_parts(pool.resources),
    )


def _priority(ahead: Sequence[tuple[ReadyJob, LaneKey]]) -> Iterator[Remedy]:
    if ahead:
        priority = 1 - ahead[0][0].urgency
        yield Remedy(kind="priority", text=f"a priority of {priority}", priority=priority)


def _frees_with_priority(
    frees: Iterable[Remedy], ahead: Sequence[tuple[ReadyJob, LaneKey]]
) -> Iterator[Remedy]:
    """Room that a job ahead would take: for a job that fits nowhere else, or waits for one worker."""
    for first in _priority(ahead):
        for free in frees:
            text = f"{free.text}, and with {first.text}"
            yield msgspec.structs.replace(free, text=text, priority=first.priority)


def _newcomers(need: Need, ahead: Sequence[tuple[ReadyJob, LaneKey]]) -> Iterator[Remedy]:
    """A worker for this job alone; then one that also holds those that go first and would be put there."""
    yield _newcomer(need, slots=max(1, need.slots), resources=dict(need.others), first=0)
    slots, resources, first = need.slots, dict(need.others), 0
    for _, (demand, *_) in ahead:
        other = need_of(demand)
        if filters.lacks_tags(_tags(need), other.requirement):
            continue
        first += 1
        slots += other.slots
        for name, amount in other.others:
            if name in resources:
                resources[name] += amount
    if first and slots <= SLOTS_PER_WORKER_MAX:
        # One attempt may need no slot, and a worker takes only so many for each of its slots.
        yield _newcomer(need, slots=max(slots, first + 1), resources=resources, first=first)


def _newcomer(need: Need, *, slots: int, resources: dict[str, int], first: int) -> Remedy:
    wanted = [amount_of(amount, name) for name, amount in resources.items()]
    offers = [tag for tag in need.requirement if tag != DEFAULT_CAPABILITY]
    parts = [*offers, *wanted, f"{slots} free slot{'s' if slots > 1 else ''}"]
    if need.time_ms:
        parts.append(f"{about(need.time_ms)} left")
    text = f"a worker with {' and '.join(parts)}"
    if first:
        text += f" ({first} higher-priority jobs go there first)"
    return Remedy(
        kind="worker", text=text, capabilities=_tags(need), slots=slots, resources=resources
    )


def _tags(need: Need) -> tuple[str, ...]:
    return tuple(dict.fromkeys((DEFAULT_CAPABILITY, *need.requirement)))


def amounts(need: Need) -> str:
    """What the job takes, in words: `2 slots and 1 gpu`."""
    slots = [f"{need.slots} slot{'s' if need.slots > 1 else ''}"] if need.slots else []
    others = [amount_of(amount, name) for name, amount in need.others]
    return " and ".join([*slots, *others]) or "a place"
