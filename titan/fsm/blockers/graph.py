"""Builds the wait-for graph: which jobs and runs cannot end until others do. Pure, and never used by apply.

A job, key, lock, quota or room on a worker can make progress as soon as *any* of its successors can. A run,
and so a service with `lifetime: run`, ends only when *all* of its jobs do. Whatever is unknown or beyond
the search's bound counts as able to make progress, so a deadlock can be found late, but is not invented.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator
from itertools import islice
from operator import length_hint
from typing import Final, NamedTuple

from titan import limits
from titan.api.blockers import Blocker, BlockerKind
from titan.api.states import JobState
from titan.fsm.blockers.find import awaited_locks, first_blocker, key_blocker, unfinished_parents
from titan.fsm.replicas.capacity import ends_with_run
from titan.fsm.replicas.counts import name_of, wanted
from titan.fsm.replicas.deployments import key_of
from titan.fsm.rules.ranks import total_demand
from titan.fsm.rules.shared_slots import counted_once
from titan.fsm.rules.worker_policies import accepts, traits_of
from titan.fsm.sharing import quotas
from titan.fsm.sharing.claims import places_taken
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Attempt, Demand, Job, Run, State, Worker, is_ready
from titan.fsm.state.sharing import WHOLE_RUN
from titan.fsm.tasks.awaited import has_happened, waits_of
from titan.fsm.tasks.loans import QUOTA, why_not_back
from titan.ids import JobId, RunId
from titan.limits import DEADLOCK_ABSENCE_MS
from titan.spec.gpu_shares import taken
from titan.spec.model import DEFAULT_CAPABILITY
from titan.spec.namespaces import qualified
from titan.spec.sharing import counted

JOB: Final = "job"
RUN: Final = "run"
KEY: Final = "key"
LOCK: Final = "lock"
ROOM: Final = "room"  # on any worker, for jobs like the one that it names
SERVED: Final = "served"  # the jobs of a run that are no services
_QUOTA: Final = "quota"
_QUOTA_WITH_LOANS: Final = "service quota"  # a service cannot use what waiting tasks have lent
_WORKERS_PER_STEP: Final = 4
_JOBS_PER_STEP: Final = (
    64  # filtering the jobs of a run is this much cheaper than following an edge
)


class Node(NamedTuple):
    """Names a job or run, whose `scope` is the run; or a key, lock or quota, whose `scope` is the
    namespace."""

    type: str
    scope: str
    name: str = ""


_ANYBODY: Final = Node("anybody", "")  # a signal, a value or time: it can always come


def node_of(run: RunId, job: JobId) -> Node:
    """Return the node of a job, or of the run for `WHOLE_RUN`."""
    return Node(JOB if job else RUN, run, job)


class WaitGraph:
    """Holds the part of the graph that was explored from some nodes."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.steps_left: int = limits.CIRCLE_STEPS_MAX
        self.edges: dict[Node, list[Node]] = {}
        self.blockers: dict[Node, Blocker] = {}
        self._workers_read = 0
        self._rooms: dict[Hashable, Node] = {}

    @property
    def work(self) -> int:
        """The steps taken, with the workers that were read. Only pauses depend on it, never results."""
        return limits.CIRCLE_STEPS_MAX - self.steps_left + self._workers_read // _WORKERS_PER_STEP

    def is_due_to_pause(self, *, since: int = 0) -> bool:
        """Return whether a master should explore from no further node, if it began at this `work`."""
        return self.steps_left <= 0 or self.work - since >= limits.CIRCLE_STEPS_PER_TURN

    def explore(self, start: Node) -> None:
        """Add what is reachable from the node, as far as the steps last."""
        todo = [start]
        while todo and self.steps_left > 0:
            node = todo.pop()
            if node in self.edges:
                continue
            found = list(islice(self._successors(node), self.steps_left))
            self.steps_left -= 1 + len(found)
            is_complete = self.steps_left >= 0 and _ANYBODY not in found
            self.edges[node] = list(dict.fromkeys(found)) if is_complete else []
            todo += self.edges[node]

    def stuck(self) -> dict[Node, list[Node]]:
        """Return the nodes that cannot make progress, with their edges among each other."""
        waiters: dict[Node, list[Node]] = {}
        for node, successors in self.edges.items():
            for other in successors:
                waiters.setdefault(other, []).append(node)
        missing = {
            node: len(successors) if node.type in (RUN, SERVED) else 1
            for node, successors in self.edges.items()
            if successors
        }
        free = [node for node in waiters if node not in missing]
        for node in free:  # grows
            for waiter in waiters.get(node, ()):
                if waiter in missing:
                    missing[waiter] -= 1
                    if not missing[waiter]:
                        del missing[waiter]
                        free.append(waiter)
        return {node: [one for one in self.edges[node] if one in missing] for node in missing}

    def _successors(self, node: Node) -> Iterable[Node]:
        state = self._state
        if node.type == KEY:
            return _key_holders(state, node)
        if node.type == LOCK:
            return _lock_holders(state, node.name)
        if node.type in (_QUOTA, _QUOTA_WITH_LOANS):
            return _quota_holders(state, node)
        run = state.runs.get(RunId(node.scope))
        if run is None or run.ended_ms or run.id in state.unsettled:
            return ()
        if node.type == RUN:
            return self._of_run(node, run)
        if node.type == SERVED:
            return self._unfinished(run, with_services=False)
        if (job := run.jobs.get(JobId(node.name))) is None:
            return ()
        if node.type == ROOM:
            workers = iter(state.workers.values())
            holders = holders_of_room(state, run, job, among=workers)
            self._workers_read += len(state.workers) - length_hint(workers)
            return [Node(JOB, one.run, one.job) for one in holders or ()]
        if (blocker := first_blocker(state, run, job)) is None:
            return [Node(SERVED, run.id)] if _serves(run, job) else ()
        self.blockers[node] = blocker
        if blocker.kind is BlockerKind.WORKER:
            kind = job.demand, traits_of(state, run, job), job.nodes, job.id in run.services
            return [self._rooms.setdefault(kind, Node(ROOM, run.id, job.id))]
        return _of_job(state, run, job, blocker)

    def _of_run(self, node: Node, run: Run) -> Iterable[Node]:
        if blocker := key_blocker(self._state, run, WHOLE_RUN):
            self.blockers[node] = blocker
            return [Node(KEY, run.namespace, blocker.holder)] if blocker.holder else ()
        return self._unfinished(run, with_services=True)

    def _unfinished(self, run: Run, *, with_services: bool) -> list[Node]:
        """A job that waits for its parents is left out: if it is stuck, so is one of its ancestors.
        Of the ready jobs with one demand, the last stands for all."""
        scanned = min(len(run.jobs), self.steps_left * _JOBS_PER_STEP // 4)
        self.steps_left -= scanned // _JOBS_PER_STEP
        live: dict[Hashable, JobId] = {}
        for job in islice(run.jobs.values(), scanned):
            if job.state not in (JobState.RUNNING, JobState.PENDING) or job.waiting_for:
                continue
            if with_services or job.id not in run.services or _is_awaited(run, job):
                is_alike = is_ready(job) and not job.features & Feature.VOLUME
                live[(job.demand, job.nodes, job.id in run.services) if is_alike else job.id] = (
                    job.id
                )
            if len(live) >= limits.DEADLOCK_JOBS_PER_RUN_MAX:
                break
        return [Node(JOB, run.id, name) for name in live.values()]


def _serves(run: Run, job: Job) -> bool:
    """Return whether it is a service that runs until its run's jobs have ended. They wait for it no
    longer."""
    return bool(job.live) and ends_with_run(run, job.id) and run.services[job.id].released


def _is_awaited(run: Run, service: Job) -> bool:
    """Return whether a job of the run cannot start before this service has."""
    if service.live or run.services[service.id].released:
        return False
    children = (run.jobs[name] for name in service.children[: limits.DEADLOCK_JOBS_PER_RUN_MAX])
    return any(
        one.waiting_for and one.trigger == "all_success" and not one.state.is_over
        for one in children
    )


def suspects(state: State, *, among: Iterable[Run], attempts: Iterable[Attempt]) -> Iterator[Node]:
    """Nodes of which every cycle has at least one: contended keys and locks, waiting tasks, and
    services that end with their run. `among` includes all runs with suspended tasks, and `attempts`
    all that have lent their slot, or have claims or a port."""
    for (namespace, name), key in state.concurrency_keys.items():
        if key.lines:
            yield Node(KEY, namespace, name)
    for attempt in attempts:
        if (
            attempt.lent is not None
            or attempt.claims
            or (attempt.port and ends_with_run(state.runs[attempt.run], attempt.job))
        ):
            yield Node(JOB, attempt.run, attempt.job)
    for run in among:
        if run.suspended and not run.ended_ms:
            yield from (Node(JOB, run.id, name) for name in run.suspended)


def _of_job(state: State, run: Run, job: Job, blocker: Blocker) -> Iterator[Node]:
    kind = blocker.kind
    if kind is BlockerKind.PARENTS:
        yield from (Node(JOB, run.id, name) for name in unfinished_parents(run, job))
    elif kind is BlockerKind.INPUTS and blocker.holder:
        other, _, source = blocker.holder.rpartition("/")
        yield Node(JOB, other or run.id, source)
    elif kind is BlockerKind.SUBRUN:
        yield Node(RUN, blocker.holder)
    elif kind is BlockerKind.CONCURRENCY and key_blocker(state, run, WHOLE_RUN):
        yield Node(RUN, run.id)
    elif kind is BlockerKind.CONCURRENCY and blocker.holder:
        yield Node(KEY, run.namespace, blocker.holder)
    elif kind is BlockerKind.LOCK:
        yield from (
            _lock(state, job, name) for name in awaited_locks(state, state.attempts[job.live])
        )
    elif kind in (BlockerKind.LENT, BlockerKind.SUSPENDED):
        yield from _awaited(state, run, job)
    elif kind is BlockerKind.VOLUME:
        volume = state.volumes.get(qualified(run.namespace, blocker.holder))
        if volume is not None and (writer := state.attempts.get(volume.writer)) is not None:
            yield Node(JOB, writer.run, writer.job)
    elif kind is BlockerKind.QUOTA:
        most = state.teams[run.namespace].quota[blocker.holder]
        if counted(total_demand(job).resources)[blocker.holder] <= most:  # else no end would help
            is_new = quotas.is_new_service(state, run, job)
            yield Node(_QUOTA_WITH_LOANS if is_new else _QUOTA, run.namespace, blocker.holder)
    elif kind is BlockerKind.RETURNING and why_not_back(state, state.attempts[job.live]) == QUOTA:
        yield Node(_QUOTA, run.namespace, quotas.lacking(state.teams[run.namespace], job.demand))


def _awaited(state: State, run: Run, job: Job) -> Iterator[Node]:
    for wait in waits_of(state, run, job):
        if has_happened(state, run, job, wait):
            yield _ANYBODY
        elif wait.jobs:
            jobs = state.runs[wait.run].jobs
            yield from (
                Node(JOB, wait.run, one) for one in wait.jobs if not jobs[one].state.is_over
            )
        elif wait.run:
            yield Node(RUN, wait.run)
        elif wait.lock and wait.lock in awaited_locks(state, state.attempts[job.live]):
            yield _lock(state, job, wait.lock)
        else:
            yield _ANYBODY


def _lock(state: State, job: Job, name: str) -> Node:
    """If the attempt holds the lock too, another of its threads may release it."""
    holds = any(claim.attempt == job.live for claim in state.locks[name].holders.values())
    return _ANYBODY if holds else Node(LOCK, "", name)


def _lock_holders(state: State, name: str) -> Iterator[Node]:
    for claim in state.locks[name].holders.values():
        attempt = state.attempts.get(claim.attempt)
        yield _ANYBODY if attempt is None else Node(JOB, attempt.run, attempt.job)


def _key_holders(state: State, node: Node) -> Iterator[Node]:
    """Return the key's holders, with the descendants that use a holder's place: they pass it on to their
    siblings."""
    holders = state.concurrency_keys[node.scope, node.name].holders
    if places_taken(state, (node.scope, node.name)) > len(holders):
        yield _ANYBODY  # A process that is being stopped waits for nothing.
    for holder in holders:
        number = holder
        while number:
            claim = state.key_claims[number]
            yield _ANYBODY if claim.evicted_ms else node_of(claim.run, claim.job)
            number = claim.lent.get(node.name, 0)


def _quota_holders(state: State, node: Node) -> Iterator[Node]:
    for attempt in state.attempts.values():
        run = state.runs[attempt.run]
        counts = attempt.lent is None or node.type == _QUOTA_WITH_LOANS
        demand = run.jobs[attempt.job].demand
        holds = counts and run.namespace == node.scope and node.name in counted(demand.resources)
        if holds and not is_permanent(state, attempt):
            yield Node(JOB, run.id, attempt.job)


# --- Who holds the capacity that a ready job lacks ------------------------------------------------
# Never used by apply. A pool or an absent worker that could bring room counts as room, so that no
# deadlock is invented.


def is_permanent(state: State, attempt: Attempt) -> bool:
    """Return whether it is a service that only a person would stop."""
    run = state.runs[attempt.run]
    service, name = run.services.get(attempt.job), name_of(run, attempt.job)
    if service is None or service.out_ms or service.leaving_ms or ends_with_run(run, name):
        return False
    known, declared = state.services.get(key_of(run, name)), run.services.get(name)
    if declared is None or (known is not None and known.candidate):
        return False
    return declared.scale is None or (
        wanted(declared) == declared.scale.min
        and sum(bool(run.jobs[job].live) for job in run.services if name_of(run, job) == name)
        <= declared.scale.min
    )


def holders_of_room(
    state: State, run: Run, job: Job, *, among: Iterable[Worker]
) -> list[Attempt] | None:
    """Return the attempts of which one must end before enough workers can take the job; None if none
    must."""
    tags = job.demand.requirement
    if any(
        not pool.is_removed and _offers(pool.capabilities, tags) for pool in state.pools.values()
    ):
        return None
    found: list[Attempt] = []
    nodes = job.nodes
    needed = set(tags) - {DEFAULT_CAPABILITY}
    for worker in among:
        if not needed.issubset(worker.capabilities):
            continue
        is_absent = worker.is_gone and state.now_ms - worker.expired_ms >= DEADLOCK_ABSENCE_MS
        if is_absent or not accepts(state, worker, run, job):
            continue
        if not _fits(worker, job.demand, beside=()):
            continue
        holders = _holders_on(state, worker, run, job)
        if holders is None:
            nodes -= 1
            if not nodes:
                return None
        else:
            found += holders
    return found


def _holders_on(state: State, worker: Worker, run: Run, job: Job) -> list[Attempt] | None:
    """Return the worker's holders, or None if the job fits once those have ended that wait for nothing."""
    services: list[Attempt] = []
    waiting: list[Attempt] = []
    for attempt in map(state.attempts.get, worker.live):
        if attempt is None:  # of another namespace
            continue
        if attempt.job in state.runs[attempt.run].services:
            services.append(attempt)
        elif job.id in run.services if attempt.lent is not None else attempt.claims:
            waiting.append(attempt)  # for a lock, or with a loan that a service cannot use
    for holders in (services, services + waiting):
        demands = (state.runs[one.run].jobs[one.job].demand for one in counted_once(holders))
        if not _fits(worker, job.demand, beside=demands):
            return [one for one in holders if not is_permanent(state, one)]
    return None


def _offers(capabilities: tuple[str, ...], tags: tuple[str, ...]) -> bool:
    return all(tag in capabilities or tag == DEFAULT_CAPABILITY for tag in tags)


def _fits(worker: Worker, demand: Demand, *, beside: Iterable[Demand]) -> bool:
    free = {**worker.resources, "slots": worker.slots}
    for other in beside:
        for name, amount in taken(other.resources, worker.resources):
            free[name] = free.get(name, 0) - amount
    asked = taken(demand.resources, worker.resources)
    return all(amount <= free.get(name, 0) for name, amount in asked if amount)
