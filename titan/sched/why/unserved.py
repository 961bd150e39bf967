"""Ready jobs that no worker or quota could take, even if all were idle: people have to act."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from itertools import accumulate, islice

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
from titan.sched.ready.volumes import OLD_EDITIONS, OLD_RELEASE, homes_of
from titan.sched.why.explain import shortage
from titan.sched.why.survey import Sample
from titan.sched.why.time_limits import about
from titan.sched.workers import filters
from titan.sched.workers.worker_load import WorkerLoad
from titan.spec.messages import amount_of


def unserved(state: State, planner: Planner) -> dict[str, ReadyJob]:
    """What such jobs ask for, in words, with the first one of each. Looks at so many queues at most."""
    found: dict[str, ReadyJob] = {}
    workers = _Workers(planner)
    for lane in list(islice(planner.queue.lanes.values(), QUEUES_TOLD_MAX)):
        if not workers.can_serve(lane.need):
            found.setdefault(_words(lane.need), planner.queue.head(lane))
    for lane, words in _over_quota(state, planner):
        found.setdefault(words, planner.queue.head(lane))
    return found


def stranded(state: State, planner: Planner) -> Iterator[tuple[ReadyJob, str]]:
    """Such jobs with the cause, one for each demand and account, unless a pool will start a worker.

    A worker that has yet to reconnect counts, or every failover would strand all jobs for a moment.
    """
    workers = _Workers(planner, or_is=("no_session",))
    for lane in list(islice(planner.queue.lanes.values(), ATTENTION_LANES_MAX)):
        need = lane.need
        is_held = not {OLD_RELEASE, OLD_EDITIONS}.isdisjoint(need.requirement)  # listed as that
        if not (is_held or workers.can_serve(need) or _has_pool(state, need)):
            cause = shortage(need, sample=workers.sample_for(need))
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


class _Workers:
    """Answers for many demands at one moment, from one worker of each kind."""

    def __init__(self, planner: Planner, *, or_is: tuple[str, ...] = ()) -> None:
        self._fleet = planner.fleet
        self._counted = ("", "resting", *or_is)

    def can_serve(self, need: Need) -> bool:
        able = (n for load, n in self.sample_for(need).items() if self._could_run(load, need))
        return any(count >= need.nodes for count in accumulate(able))

    def sample_for(self, need: Need) -> Sample:
        homes = filter(None, map(self._fleet.loads.get, homes_of(need.demand)))
        return dict.fromkeys(homes, 1) or self._kinds

    @cached_property
    def _kinds(self) -> Sample:
        counts = sorted((min(alike), len(alike)) for alike in self._fleet.kinds.values())
        return {self._fleet.loads[worker]: count for worker, count in counts}

    def _could_run(self, load: WorkerLoad, need: Need) -> bool:
        is_counted = filters.closed(load) in self._counted
        return is_counted and not filters.is_unfit(load, need) and not filters.too_small(load, need)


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
