"""Ready jobs that no worker or quota could take, even if all were idle: people have to act."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from titan.fsm.sharing import quotas
from titan.fsm.state.model import State
from titan.fsm.state.sharing import Team
from titan.fsm.volumes import placement
from titan.limits import ATTENTION_LANES_MAX, QUEUES_TOLD_MAX
from titan.sched.demand import Need
from titan.sched.placing.throttle import team_of
from titan.sched.planner import Planner
from titan.sched.pools.autoscale import pool_lacks
from titan.sched.ready.lane import Lane
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.why.explain import shortage
from titan.sched.why.time_limits import about
from titan.sched.workers import filters
from titan.spec.messages import amount_of


def unserved(state: State, planner: Planner) -> dict[str, ReadyJob]:
    """What such jobs ask for, in words, with the first one of each. Looks at so many queues at most."""
    found: dict[str, ReadyJob] = {}
    for lane in list(islice(planner.queue.lanes.values(), QUEUES_TOLD_MAX)):
        if not _has_worker(planner, lane.need):
            found.setdefault(_words(lane.need), planner.queue.head(lane))
    for lane, words in _over_quota(state, planner):
        found.setdefault(words, planner.queue.head(lane))
    return found


def stranded(state: State, planner: Planner) -> Iterator[tuple[ReadyJob, str]]:
    """Such jobs with the cause, one for each demand and account, unless a pool will start a worker.

    A worker that has yet to reconnect counts, or every failover would strand all jobs for a moment.
    """
    for lane in list(islice(planner.queue.lanes.values(), ATTENTION_LANES_MAX)):
        need = lane.need
        if not _has_worker(planner, need, or_is=("no_session",)) and not _has_pool(state, need):
            cause = shortage(planner, need)
            yield from ((job, cause) for job in planner.queue.samples(lane))
    for lane, words in _over_quota(state, planner):
        yield from ((job, f"it needs {words}") for job in planner.queue.samples(lane))
    for ready in islice(planner.first_for_volumes(), ATTENTION_LANES_MAX):
        run, job = state.runs.get(ready.run), state.job(ready.run, ready.job)
        found = placement.obstacle(state, run, job) if run and job else None
        if found and not found.ends_by_itself:
            yield ready, placement.words(found)


def _over_quota(state: State, planner: Planner) -> Iterator[tuple[Lane, str]]:
    for lane, _ in islice(planner.queue.throttled_lanes(), QUEUES_TOLD_MAX):
        name = team_of(lane)
        team = state.teams.get(name)
        if team is not None and quotas.lacking(Team(quota=team.quota), lane.need.total):
            yield lane, f"{_words(lane.need)}, more than the quota of {name}"


def _has_pool(state: State, need: Need) -> bool:
    return any(
        not pool_lacks(pool, need)
        for pool in state.pools.values()
        if pool.workers_max >= need.nodes and not pool.is_removed and not pool.failures
    )


def _has_worker(planner: Planner, need: Need, *, or_is: tuple[str, ...] = ()) -> bool:
    able = (
        load
        for load in planner.fleet.loads.values()
        if filters.closed(load) in ("", "resting", *or_is)
        and not filters.is_unfit(load, need)
        and not filters.too_small(load, need)
    )
    return len(list(islice(able, need.nodes))) == need.nodes


def _words(need: Need) -> str:
    return ", ".join((" and ".join(need.requirement), *_amounts(need)))


def _amounts(need: Need) -> Iterator[str]:
    if need.traits is not None:
        yield f"namespace {need.traits.namespace}"
        if need.traits.worker_version:
            yield "the current release"
    if need.time_ms:
        yield f"{about(need.time_ms)} of time"
    if need.nodes > 1:
        yield f"{need.nodes} nodes"
    if need.slots > 1:
        yield f"{need.slots} slots"
    for name, amount in need.others:
        yield amount_of(amount, name)
