"""Stale routes: a port is withheld from other services while a worker may still route to it.

A worker without a leader keeps its routes, because it cannot tell its own isolation from a loss of quorum.
So a port that a replica has left goes to another service only when each worker that has used the first has
acknowledged a newer route table, has left, or is confirmed to be off. Owns `State.route_holders`.

A restored state lacks the routes that its workers learned after the backup, so each has a stale route
to any port. A recovery must not wait for machines that are lost, so the backup's own services avoid only
`Restoration.routes`: the ports in use at the backup, and those that workers report as used since.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from titan.api.workers import AcknowledgeRoutes, JoinWorker
from titan.config import LOOPBACK
from titan.fsm.kernel.events import WorkerChanged
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome
from titan.fsm.replicas.counts import name_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Attempt, Job, Run, State, Worker
from titan.fsm.state.restoration import Restoration
from titan.fsm.state.routes import RouteHolder, StaleRoute
from titan.fsm.state.watched import read_only
from titan.ids import JobId, RunId, WorkerId
from titan.limits import PROXY_LISTENERS_MAX, WORKERS_MAX
from titan.spec.namespaces import qualified
from titan.spec.service import PortUse
from titan.spec.version_gates import Since

ANY_PORT = 0  # on any machine
_EVERY_SERVICE = "*"  # in place of the names, once there are too many


def withheld(
    state: State, target: Worker, run: Run | None, job: JobId
) -> Iterator[tuple[int, WorkerId]]:
    """Return the ports that this job must not have on the target, each with a worker that may route to it.
    `ANY_PORT` stands for all."""
    is_new = run is not None and is_new_since_restore(state, run, job)

    def is_in_the_way(route: StaleRoute) -> bool:
        return _is_at(route, target) and not (run and _leads_to(state, route, run, job))

    used: list[int] | None = [ANY_PORT] if is_new else None
    for worker, holder in state.route_holders.items():
        for one in holder.stale:
            if one.port == ANY_PORT:
                if used is None:
                    known = state.restored.routes if state.restored else ()
                    used = [route.port for route in known if is_in_the_way(route)]
                yield from ((port, worker) for port in used)
            elif is_in_the_way(one):
                yield one.port, worker


def withholders(
    state: State, run: Run | None, job: JobId, *, target: Worker, port: int
) -> list[WorkerId]:
    """Return the workers that keep the job from this port."""
    found = withheld(state, target, run, job)
    return list(dict.fromkeys(worker for one, worker in found if one in (port, ANY_PORT)))


def is_new_since_restore(state: State, run: Run, job: JobId) -> bool:
    """Return whether a service must wait for the workers of a backup that lacks it or its port."""
    service = run.services.get(job)
    if state.restored is None or service is None or not service.listens:
        return False
    ports = state.restored.services.get(qualified(run.namespace, name_of(run, job)), ())
    return service.port not in ports and _has_unknown_routes(state, state.route_holders)


def _has_unknown_routes(state: State, workers: Iterable[WorkerId]) -> bool:
    return any(one.port == ANY_PORT for name in workers for one in state.route_holders[name].stale)


def why_withheld(state: State, places: Iterable[list[WorkerId]], *, port: int) -> tuple[str, str]:
    """Return why a service waits for a port, and what would end the wait if it does not end by itself.

    `places` has the `withholders` of each machine that it could have.
    """
    workers = min(places, key=lambda workers: len(_offline(state, workers)))
    away = _offline(state, workers)
    is_restored = _has_unknown_routes(state, away[:1] or workers)
    why = f"waiting for port {port}" if port else "waiting for a port"
    why += "" if is_restored else ", which another service has left"
    if not away:
        return f"{why}: workers are updating their routes", ""
    which = f"worker {state.route_holders[away[0]].name} ({away[0]})"
    more = f" (as may {len(away) - 1} more)" if len(away) > 1 else ""
    remedy = (
        f"reconnecting {which}, or if that machine is off, `titan workers confirm-off {away[0]}`"
    )
    if is_restored:
        why += f": {which} has not connected since the cluster was restored"
        return f"{why}, and may send another service's traffic there{more}", remedy
    return (
        f"{why}: {which} is offline, and may still send that service's traffic there{more}",
        f"another port, {remedy}",
    )


def _offline(state: State, workers: list[WorkerId]) -> list[WorkerId]:
    return [one for one in workers if one not in state.workers or not state.workers[one].online]


def is_recorded(state: State, worker: WorkerId, service: str) -> bool:
    """Return whether the state knows that the worker may route to the service."""
    holder = state.route_holders.get(worker)
    return holder is not None and (service in holder.services or _EVERY_SERVICE in holder.services)


def _is_at(route: StaleRoute, worker: Worker) -> bool:
    is_same_host = route.host != "" and route.host in (worker.host, worker.found_host)
    return is_same_host or route.machine == worker.machine


def _leads_to(state: State, route: StaleRoute, run: Run, job: JobId) -> bool:
    """Return whether the route's clients are those of this job. All deployed versions are one service."""
    if job not in run.services or route.service != qualified(run.namespace, name_of(run, job)):
        return False
    return route.run == run.id or (route.is_deployed and _is_deployed(state, run, job))


def _is_deployed(state: State, run: Run, job: JobId) -> bool:
    name = name_of(run, job)
    known = state.services.get(qualified(run.namespace, name))
    return (
        (known is not None and run.id in (known.current, known.candidate))
        or (run.rollout is not None and name in run.rollout.revisions)
        or run.services[job].is_replaced
    )


# --- changes --------------------------------------------------------------------------------------


def note_client(state: State, run: Run, job: Job, worker: Worker) -> None:
    """Record that the worker receives the routes of the job's services with its order."""
    names = [one for one in job.parents if one in run.services]
    names += decode_spec(job).uses if job.features & Feature.USES else ()
    _record(state, worker, [qualified(run.namespace, name) for name in names])


def _record(state: State, worker: Worker, services: Iterable[str]) -> None:
    if state.version < Since.WITHHELD_PORTS or worker.reads < Since.STABLE_ADDRESSES:
        return
    for service in services:
        if not is_recorded(state, worker.id, service):
            holder = state.route_holders.setdefault(worker.id, RouteHolder(name=""))
            holder.name = worker.name or worker.id
            holder.services[service] = None
            if len(holder.services) > PROXY_LISTENERS_MAX:
                holder.services = {_EVERY_SERVICE: None}


def port_use(state: State, attempt: Attempt) -> PortUse | None:
    """Describe the port of a replica that clients can connect to; return None for other attempts."""
    run = state.runs[attempt.run]
    service = run.services.get(attempt.job)
    if service is None or not service.listens:
        return None
    return PortUse(
        port=attempt.port,
        attempt=attempt.id,
        run=run.id,
        service=qualified(run.namespace, name_of(run, attempt.job)),
        is_deployed=_is_deployed(state, run, attempt.job),
    )


def _route(use: PortUse, *, machine: str, host: str, index: int = 0) -> StaleRoute:
    return StaleRoute(
        machine=machine,
        host="" if host == LOOPBACK else host,
        port=use.port,
        service=use.service,
        run=use.run,
        is_deployed=use.is_deployed,
        index=index,
    )


def _route_to(state: State, attempt: Attempt, *, index: int = 0) -> StaleRoute | None:
    if (use := port_use(state, attempt)) is None:
        return None
    service = state.runs[attempt.run].services[attempt.job]
    host = service.remote_host or service.host
    return _route(use, machine=attempt.machine, host=host, index=index)


def note_stale(turn: Turn, attempt: Attempt, *, among: Iterable[WorkerId]) -> None:
    """Record stale routes for workers that will not learn in time that the attempt has left its port."""
    state = turn.state
    if (route := _route_to(state, attempt, index=turn.at.index)) is None:
        return
    for name in among:
        if is_recorded(state, name, route.service) and _may_know(state.workers[name], attempt):
            holder, place = state.route_holders[name], (route.machine, route.port)
            others = (one for one in holder.stale if (one.machine, one.port) != place)
            holder.stale = (*others, route)


def _may_know(worker: Worker, attempt: Attempt) -> bool:
    return worker.online or attempt.assigned_ms <= (worker.disconnected_ms or worker.expired_ms)


def started_services(state: State) -> dict[str, tuple[int, ...]]:
    """Compute `Restoration.services`. An unstarted service may be waiting since an earlier restore."""
    found: dict[str, dict[int, None]] = {}
    for run in read_only(state.runs).values():
        for job, service in run.services.items():
            if service.bound and not run.jobs[job].state.is_over:
                name = qualified(run.namespace, name_of(run, job))
                found.setdefault(name, {})[service.port] = None
    return {name: tuple(ports) for name, ports in found.items()}


def unknown_uses(state: State, uses: Iterable[PortUse]) -> tuple[PortUse, ...]:
    """Return the port uses between the backup and the restore, while a worker may still route to them."""
    restored = state.restored
    if restored is None or not _has_unknown_routes(state, state.route_holders):
        return ()
    return tuple(one for one in uses if restored.next_attempt <= one.attempt < restored.age)


def note_uses(state: State, cmd: JoinWorker) -> None:
    """Learn from a joining worker who has had its ports since the backup."""
    if cmd.port_uses and state.restored is not None:
        told = (_route(one, machine=cmd.machine, host=cmd.host) for one in cmd.port_uses)
        known = tuple(dict.fromkeys((*state.restored.routes, *told)))
        state.restored = replace(state.restored, routes=known)


def note_restore(state: State, *, earlier: Restoration | None) -> None:
    """Record that any worker may have unknown routes, even one that was offline at the backup.

    `earlier` is of the cluster that made the backup, which may have been waiting for workers too.
    """
    if state.version < Since.WITHHELD_PORTS or state.restored is None:
        return
    known = tuple(filter(None, (_route_to(state, one) for one in state.attempts.values())))
    first = state.next_attempt
    if earlier is not None and _has_unknown_routes(state, state.route_holders):
        known, first = tuple(dict.fromkeys((*earlier.routes, *known))), earlier.next_attempt
    state.restored = replace(state.restored, routes=known, next_attempt=first)
    unknown = StaleRoute(
        machine="",
        host="",
        port=ANY_PORT,
        service=_EVERY_SERVICE,
        run=RunId(""),
        is_deployed=False,
        index=state.restored.age,
    )
    for worker in state.workers.values():
        holder = state.route_holders.setdefault(worker.id, RouteHolder(name=""))
        holder.name = worker.name or worker.id
        holder.stale = (*(one for one in holder.stale if one.port != ANY_PORT), unknown)


def worker_forgotten(turn: Turn, worker: Worker) -> None:
    """Keep a forgotten worker's routes as stale: unless it is ephemeral, it may still be running."""
    state = turn.state
    if (holder := state.route_holders.get(worker.id)) is None:
        return
    for attempt in state.attempts.values():
        if attempt.port:
            note_stale(turn, attempt, among=(worker.id,))
    holder.services = {}
    if worker.ephemeral or not holder.stale:
        release(turn, worker.id)
    forgotten = [one for one in state.route_holders if one not in state.workers]
    for one in forgotten[:-WORKERS_MAX]:
        release(turn, one)


def release(turn: Turn, worker: WorkerId) -> None:
    """Forget the worker's routes, and wake the services that waited for their ports."""
    if (holder := turn.state.route_holders.pop(worker, None)) is not None:
        _wake(turn, holder.stale)


def _wake(turn: Turn, dropped: Sequence[StaleRoute]) -> None:
    state = turn.state
    was_unknown = any(one.port == ANY_PORT for one in dropped)
    is_last = was_unknown and not _has_unknown_routes(state, state.route_holders)
    for worker in state.workers.values() if dropped else ():
        if is_last or any(_is_at(one, worker) for one in dropped):
            turn.events.append(WorkerChanged(worker.id))


@handles(AcknowledgeRoutes)
def acknowledge_routes(state: State, cmd: AcknowledgeRoutes, at: Stamp) -> Outcome:
    """Stop withholding ports for routes that the worker has dropped."""
    worker = state.workers.get(cmd.worker)
    if worker is None or not worker.online:
        return Applied()
    turn = Turn(state, at)
    _record(state, worker, cmd.services)
    if (holder := state.route_holders.get(worker.id)) is not None:
        dropped = [one for one in holder.stale if one.index <= cmd.index]
        holder.stale = tuple([one for one in holder.stale if one.index > cmd.index])
        _wake(turn, dropped)
        if not holder.stale and not holder.services:
            del state.route_holders[worker.id]
    return turn.done()
