"""Where a service with `lifetime: run` may start without starving the jobs that it serves.

Such a service ends only after the jobs of its run. It may start if every run that could finish before still
can, one after the other: the banker's algorithm (Dijkstra 1965). Only services count as taking room, since
other jobs end by themselves, so nothing stays idle for this. A run's first service also yields to earlier
runs whose jobs lack room now: a stream of small runs would starve those.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from titan.fsm.replicas.capacity import ends_with_run
from titan.fsm.rules.job_kinds import asks_for_worker
from titan.fsm.rules.worker_policies import traits_of
from titan.fsm.state.model import Demand, Job, Run, State
from titan.ids import RunId, WorkerId
from titan.limits import SERVICE_RUN_JOBS_MAX
from titan.sched.demand import Need, need_of
from titan.sched.hold import JobKey
from titan.sched.workers import filters
from titan.sched.workers.fleet import Fleet
from titan.sched.workers.worker_load import WorkerLoad
from titan.spec.gpu_shares import taken
from titan.spec.sharing import counted
from titan.spec.worker_policy import JobTraits

_Place = tuple[WorkerId, Demand]
_Ask = tuple[Demand, JobTraits, int]  # with its nodes


class _Group(NamedTuple):
    """What the services of one run hold, and what the run has yet to start."""

    team: str
    holds: tuple[_Place, ...]
    services: tuple[_Ask, ...]
    jobs: tuple[_Ask, ...]


class RunServices:
    """The fleet and the quotas with nothing but services in them, at one moment."""

    def __init__(self, state: State, fleet: Fleet, proposed: Mapping[JobKey, WorkerId]) -> None:
        self._state, self._fleet = state, fleet
        self._used: dict[tuple[bool, str, str], int] = {}  # by worker or team, and resource
        self._needs: dict[_Ask, Need] = {}
        self._placed: dict[JobKey, WorkerId] = {}
        self._verdicts: dict[tuple[_Group, _Group, WorkerId], bool] = {}
        self._groups: dict[RunId, _Group] = {}
        live = (state.attempts[one] for held in state.ports.values() for one in held.values())
        found = [((one.run, one.job), one.worker) for one in live]
        found += [(hold.job, load.id) for load in fleet.loads.values() for hold in load.kept]
        runs: dict[RunId, Run] = {}
        for (name, job), worker in dict((*found, *proposed.items())).items():
            run = state.runs.get(name)
            if run is not None and job in run.services:
                self._placed[name, job] = worker
                self._count(run.namespace, (worker, run.jobs[job].demand), sign=1)
                if ends_with_run(run, job):
                    runs[name] = run
        self._groups = {name: self._group(run) for name, run in runs.items()}

    def has_room(self, load: WorkerLoad, need: Need) -> bool:
        """Whether the worker could take the job once its other jobs have ended."""
        return (
            not load.is_closed
            and not filters.is_unfit(load, need)
            and all(
                amount + self._used.get((False, load.id, name), 0)
                <= (load.slots if name == "slots" else load.totals.get(name, 0))
                for name, amount in taken(need.demand.resources, load.totals)
                if amount
            )
        )

    def allows(self, run: Run, job: Job, load: WorkerLoad) -> bool:
        """Whether no run is stuck with the service on this worker that would not be without it."""
        before = self._groups.get(run.id) or self._group(run)
        after = self._group(run, starting=(job, load.id))
        others = self.others(run)
        key = before, after, load.id
        is_typical = len(others) == len(self._groups)  # many runs of one pipeline may ask
        if is_typical and key in self._verdicts:
            return self._verdicts[key]
        self._count(run.namespace, (load.id, job.demand), sign=1)
        stuck = self._stuck({run.id: after, **others})
        is_early = not before.holds and any(
            self._competes(after, other) and not self._can_finish(other)
            for other in {group: None for name, group in others.items() if name not in stuck}
        )
        self._count(run.namespace, (load.id, job.demand), sign=-1)
        verdict = not is_early and (not stuck or stuck <= self._stuck({run.id: before, **others}))
        if is_typical:
            self._verdicts[key] = verdict
        return verdict

    def _competes(self, new: _Group, other: _Group) -> bool:
        """Whether the only service of `new` takes anything that the other run could use."""
        ((worker, demand),) = new.holds
        team = self._state.teams.get(new.team) if new.team == other.team else None
        return any(
            (worker in self._fleet.pool(self._need(ask).shape).members or bool(team and team.quota))
            and any(amount and ask[0].of(name) for name, amount in demand.resources)
            for ask in (*other.jobs, *other.services)
        )

    def _can_finish(self, group: _Group) -> bool:
        return all(self._fit(group.team, (job, *group.services)) for job in group.jobs)

    def others(self, run: Run) -> dict[RunId, _Group]:
        """The runs whose end it could wait for. Those above it wait for it instead."""
        above = set(self._lineage(run))
        return {name: group for name, group in self._groups.items() if name not in above}

    def _lineage(self, run: Run | None) -> Iterator[RunId]:
        while run is not None:
            yield run.id
            run = self._state.runs.get(run.parent_run or run.caller_run)

    def _group(self, run: Run, *, starting: tuple[Job, WorkerId] | None = None) -> _Group:
        holds, services = [], []
        for name, service in run.services.items():
            job = run.jobs[name]
            worker = starting[1] if starting and starting[0] is job else None
            worker = worker or self._placed.get((run.id, name))
            if not ends_with_run(run, name):
                continue
            if worker:
                holds.append((worker, job.demand))
            elif not job.state.is_over and not service.of:  # jobs wait for the first replica only
                services.append((job.demand, traits_of(self._state, run, job), 1))
        asks = {
            (job.demand, traits_of(self._state, run, job), job.nodes): None
            for job in islice(run.jobs.values(), SERVICE_RUN_JOBS_MAX)
            if not job.state.is_over and job.id not in run.services and asks_for_worker(job)
        }
        return _Group(
            run.namespace, tuple(holds), tuple(services), tuple(filter(self._is_served, asks))
        )

    def _is_served(self, ask: _Ask) -> bool:
        """A job that no worker could run waits for another worker, whatever services do."""
        need = self._need(ask)
        members = self._fleet.pool(need.shape).members.values()
        return any(not one.is_closed and not filters.too_small(one, need) for one in members)

    def _need(self, ask: _Ask) -> Need:
        if ask not in self._needs:
            self._needs[ask] = need_of(ask[0], traits=ask[1], nodes=ask[2])
        return self._needs[ask]

    def _stuck(self, groups: dict[RunId, _Group]) -> set[RunId]:
        """The runs that cannot finish, even after all that can have finished."""
        left, finished = dict(groups), list[_Group]()
        while left:
            count = len(left)
            for name, group in list(left.items()):
                if self._can_finish(group):
                    finished.append(left.pop(name))
                    for place in group.holds:
                        self._count(group.team, place, sign=-1)
            if len(left) == count:
                break
        for group in finished:
            for place in group.holds:
                self._count(group.team, place, sign=1)
        return set(left)

    def _fit(self, team: str, asks: tuple[_Ask, ...]) -> bool:
        """Whether all of them have room at once. The first worker with room gets each."""
        places: list[_Place] = []
        fits = True
        for need in map(self._need, asks):
            members = self._fleet.pool(need.shape).members.values()
            loads = list(islice((one for one in members if self.has_room(one, need)), need.nodes))
            fits = len(loads) == need.nodes and self._fits_quota(team, need.total)
            if not fits:
                break
            for load in loads:
                places.append((load.id, need.demand))
                self._count(team, places[-1], sign=1)
        for place in places:
            self._count(team, place, sign=-1)
        return fits

    def _fits_quota(self, name: str, demand: Demand) -> bool:
        team = self._state.teams.get(name)
        return team is None or all(
            amount + self._used.get((True, name, resource), 0) <= team.quota[resource]
            for resource, amount in counted(demand.resources).items()
            if resource in team.quota
        )

    def _count(self, team: str, place: _Place, *, sign: int) -> None:
        worker, demand = place
        load, used = self._fleet.loads.get(worker), self._used
        for name, amount in taken(demand.resources, {} if load is None else load.totals):
            used[False, worker, name] = used.get((False, worker, name), 0) + sign * amount
        for name, amount in counted(demand.resources).items():
            used[True, team, name] = used.get((True, team, name), 0) + sign * amount
