"""What only services wait for: workers after an election, and room for the jobs of their runs.

A service that waits for one of these is deferred: it leaves the queue, so that it neither holds up its lane
nor reserves workers, and comes back when a service ends, a worker changes, or at the next review.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final

from titan import limits
from titan.fsm.replicas.capacity import ends_with_run
from titan.fsm.replicas.counts import is_running, live_replicas, siblings, wanted
from titan.fsm.replicas.deployments import key_of
from titan.fsm.rules.pauses import pause_over
from titan.fsm.rules.worker_policies import traits_of
from titan.fsm.sharing import quotas
from titan.fsm.state.model import Job, Run, State
from titan.ids import JobId, WorkerId
from titan.sched.demand import Borrows, need_of
from titan.sched.hold import JobKey
from titan.sched.placing.placement import Placement
from titan.sched.placing.run_services import RunServices
from titan.sched.ready.lane import Lane
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.reserving.backfill import holds_of
from titan.sched.workers import filters
from titan.sched.workers.fleet import Fleet
from titan.sched.workers.worker_load import WorkerLoad

ELECTION: Final = "election"
RUN_JOBS: Final = "run_jobs"


class ServicePlacement:
    """Chooses workers for services. Jobs that are `proposed` count as started."""

    def __init__(
        self, state: State, fleet: Fleet, placement: Placement, proposed: Mapping[JobKey, WorkerId]
    ) -> None:
        self._state, self._fleet, self._placement = state, fleet, placement
        self._proposed = proposed
        self.deferred: dict[JobKey, str] = {}  # → what it waits for
        self.review_at_ms = 0
        # Workers of the last term that have yet to connect to this leader.
        self.awaited = {one.id: None for one in state.workers.values() if one.online}
        self._awaited_until_ms = 0
        self._room: RunServices | None = None  # until a service is proposed, or the next plan

    def advance(self, now_ms: int) -> list[JobKey]:
        """A plan begins. Answers the deferred services that are to be queued again."""
        self._room = None
        if self.awaited:
            self._awaited_until_ms = (
                self._awaited_until_ms or now_ms + limits.SERVICE_ELECTION_WAIT_MS
            )
            if now_ms >= self._awaited_until_ms:
                self.awaited, self.review_at_ms = {}, 0
        if now_ms < self.review_at_ms:
            return []
        self.review_at_ms = now_ms + limits.RESERVATION_REVIEW_MS
        again, self.deferred = list(self.deferred), {}
        return again

    def review_soon(self) -> None:
        """A service has ended, or a worker has changed."""
        self.review_at_ms = 0

    def choose(self, lane: Lane, head: ReadyJob, *, run: Run, job: Job) -> WorkerLoad | None:
        """The worker for the service. With None, it may have been `deferred`."""
        self.deferred.pop((run.id, job.id), None)
        lane.avoids = {}
        if self.awaited and self._may_come(lane):
            self.deferred[run.id, job.id] = ELECTION
            return None
        load = self._placement.choose_for_service(
            lane,
            head,
            apart=self._siblings_by_worker(run, job),
            starves=lambda load: self._starves(lane, run, job, load),
        )
        if load is None and lane.avoids:
            room, members = self._room_now(), self._fleet.pool(lane.need.shape).members.values()
            roomy = (one for one in members if room.has_room(one, lane.need))
            if all(self._starves(lane, run, job, one) for one in roomy):
                lane.avoids = {}
                if room.others(run) or run.services[job.id].of:
                    self.deferred[run.id, job.id] = RUN_JOBS
                else:  # waiting would not help: the wait-for graph will name the cycle
                    load = self._placement.choose_for_service(
                        lane, head, apart=None, starves=lambda _: False
                    )
        if load is not None:
            self._room, lane.avoids = None, {}
        return load

    def proposed(self, job: JobKey) -> None:
        """A job has got what was kept for it."""
        self.deferred.pop(job, None)
        self._room = None

    def has_sibling(self, run: Run, job: Job, load: WorkerLoad) -> bool:
        """Whether another replica of the service is on the worker."""
        apart = siblings(run, job)
        return bool(apart) and any(hold.job in apart for _, hold in holds_of(load))

    def _siblings_by_worker(self, run: Run, job: Job) -> Counter[WorkerId] | None:
        """Count the other replicas of the service on each worker, or return None if there are none."""
        if not (apart := siblings(run, job)):
            return None
        jobs = filter(None, (self._state.job(*key) for key in apart))
        hosts = {self._state.attempts[other.live].worker for other in jobs if other.live}
        hosts.update(self._fleet.kept, filter(None, map(self._proposed.get, apart)))
        loads = filter(None, map(self._fleet.loads.get, hosts))
        return Counter(load.id for load in loads for _, hold in holds_of(load) if hold.job in apart)

    def _may_come(self, lane: Lane) -> bool:
        """Whether a worker that could run the lane's services has yet to connect."""
        members = self._fleet.pool(lane.need.shape).members
        loads = (members[one] for one in self.awaited if one in members)
        return any(one.online and one.mode == "open" for one in loads)

    def _starves(self, lane: Lane, run: Run, job: Job, load: WorkerLoad) -> bool:
        if not ends_with_run(run, job.id) or self._room_now().allows(run, job, load):
            return False
        lane.avoids[load.id] = None
        return True

    def _room_now(self) -> RunServices:
        self._room = self._room or RunServices(self._state, self._fleet, self._proposed)
        return self._room

    # --- spreading again -----------------------------------------------------------------------

    def crowded(self, run: Run, *, now_ms: int) -> tuple[JobId, ...]:
        """For each of the run's services, a replica that should move to a worker with two fewer."""
        names = [name for name, one in run.services.items() if one.scale and not one.ends_with_run]
        found = (self._crowded(run, name, now_ms) for name in names if is_running(run, name))
        return tuple(filter(None, found))

    def _crowded(self, run: Run, name: JobId, now_ms: int) -> JobId | None:
        state, replicas = self._state, live_replicas(run, name)
        known = state.services.get(key_of(run, name))
        if (known is not None and known.candidate) or len(replicas) != wanted(run.services[name]):
            return None
        by_worker: dict[WorkerId, list[Job]] = {}
        for one in replicas:
            is_stable = now_ms - one.service.health_ms >= limits.SERVICE_STABLE_MS
            if not one.is_serving or not is_stable or one.service.leaving_ms:
                return None
            by_worker.setdefault(one.job.worker, []).append(one.job)
        most = max(by_worker.values(), key=len)
        job = most[-1]  # the newest, so never the declared job
        if len(most) < 2 or quotas.why_not(state, run, job) or pause_over(state, run):
            return None
        traits = traits_of(self._state, run, job)
        need = need_of(job.demand, borrows=Borrows.NOTHING, traits=traits)
        has_better = any(
            len(by_worker.get(load.id, ())) <= len(most) - 2
            and filters.trace(load, need) is None
            and not filters.lacks_port(
                load, state, port=run.services[name].port, service=(run.id, name)
            )
            and load.id not in self._fleet.reserved
            and not (load.ends_ms or state.workers[load.id].ephemeral)  # it is meant to leave
            for load in self._fleet.pool(need.shape).members.values()
        )
        return job.id if has_better else None
