"""Keeps the service proxies of workers up to date. Only acknowledgements and open ports enter the log."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from functools import cache, partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from titan import limits
from titan.api.services import NotePublishedPorts
from titan.api.workers import AcknowledgeRoutes
from titan.common.polling import Poll
from titan.fsm.replicas.routes import is_recorded
from titan.fsm.services import publishing
from titan.fsm.state.model import State
from titan.ids import AttemptId
from titan.limits import PROXY_LISTENERS_MAX
from titan.master.discovery.routes import route_of
from titan.master.leader.services import LeaderService
from titan.master.process.slices import in_slices
from titan.spec.namespaces import qualified
from titan.wire.messages.discovery import ServiceKey, ServiceRoutes, WatchServices

if TYPE_CHECKING:
    from titan.master.leader.worker_sessions import WorkerSession

_AWAITED_PERIOD_S: Final = 0.02
_UNREACHABLE: Final = "the replicas are on other machines, and do not listen on $TITAN_BIND_HOST"
_PEERS_EVERY_TICKS: Final = 10  # finding them visits every worker


@dataclass(eq=False)
class RoutePublisher(LeaderService):
    """Sends each worker the routes that it watches, and passes its connection counts on."""

    period_s = 0.1
    _index: int = field(default=0, init=False)
    _ticks: int = field(default=0, init=False)
    _peers: tuple[str, ...] = field(default=(), init=False)
    _published: dict[int, ServiceKey] = field(default_factory=dict, init=False)
    _is_awaited: bool = field(default=False, init=False)

    def is_dormant(self) -> bool:
        state = self.term.state
        return not (
            self._ticks or self.term.sessions.watchers or state.route_holders or state.services
        )

    async def pause(self, delay_s: float) -> None:
        """While a service wakes, its route is due with the entry that makes it healthy."""
        if not self._is_awaited:
            await asyncio.sleep(delay_s)
            return
        poll = Poll(_AWAITED_PERIOD_S, timeout_s=delay_s)
        while await poll.again() and self.term.state.index == self._index:
            pass

    async def tick(self) -> None:
        """Compare the routes if the state has changed, and now and then for the peers."""
        state, sessions = self.term.state, self.term.sessions
        stale = (sessions.get(name) for name, holder in state.route_holders.items() if holder.stale)
        watchers = sessions.watchers | dict.fromkeys(filter(None, stale))
        is_due, self._index = state.index != self._index, state.index
        self._is_awaited = False
        if is_due:
            self._published = {
                port: ServiceKey(namespace=namespace, name=name)
                for port, (namespace, name) in publishing.owners(state).items()
            }
        if self._published:
            watchers |= dict.fromkeys(sessions)
        if not watchers:
            self._ticks = 0
            return
        if self._ticks % _PEERS_EVERY_TICKS == 0:
            is_due, self._peers = True, self._find_peers()
        self._ticks += 1
        async for part in in_slices(watchers, size=limits.WORKERS_PER_TURN):
            self._publish([session for session in part if session.is_open], is_due=is_due)

    def _publish(self, watchers: list[WorkerSession], *, is_due: bool) -> None:
        state = self.term.state
        route = cache(partial(route_of, state))
        for session in watchers:
            # A table can end the routes that it omits, so the first one waits for the worker's keys.
            if (watch := reported_by(session)) is None:
                continue
            counts = {one.attempt: count for one, count in watch.connections if count}
            self.term.service_load.report(session.worker, counts)
            self._acknowledge(session, watch)
            self._note_published(session, watch)
            self._is_awaited |= _awaits_wake(session, watch)
            if not is_due and session.routes is not None:
                continue
            worker = state.workers.get(session.worker)
            machine = "" if worker is None else worker.machine
            published = {
                port: key
                for port, key in self._published.items()
                if worker and publishing.may_publish(worker, port, namespace=key.namespace)
            }
            # No assignment records these routes, and ports are withheld only for recorded ones.
            unrecorded = {
                key
                for key in published.values()
                if not is_recorded(state, session.worker, qualified(key.namespace, key.name))
            }
            table = ServiceRoutes(
                epoch=self.term.epoch,
                routes=tuple(
                    route(key, machine=machine)
                    for key in allowed_keys(session, watch)
                    if key not in unrecorded
                ),
                published=published,
                lost=_lost(state, watch),
                peers=self._peers if watch.keys else (),
                index=_stale_index(state, session),
            )
            if table != session.routes:
                session.routes = table
                session.tell(table)

    def _acknowledge(self, session: WorkerSession, watch: WatchServices) -> None:
        state, index = self.term.state, watch.index
        if session.worker in self.tasks:
            return
        holder = state.route_holders.get(session.worker)
        # Jobs from before an upgrade or a restore have routes that no assignment has recorded.
        names = dict.fromkeys(
            qualified(key.namespace, key.name) for key in allowed_keys(session, watch)
        )
        services = tuple(one for one in names if not is_recorded(state, session.worker, one))
        if services or (holder and holder.stale and holder.stale[0].index <= index):
            command = AcknowledgeRoutes(worker=session.worker, index=index, services=services)
            self.spawn(session.worker, self.commit(command))

    def _note_published(self, session: WorkerSession, watch: WatchServices) -> None:
        worker = self.term.state.workers.get(session.worker)
        table, task = session.routes, (session.worker, "published")
        if worker is None or table is None or task in self.tasks:
            return
        refusing = {route.key for route in table.routes if route.is_stopped}
        ports = tuple(
            replace(one, problem=_UNREACHABLE)
            if one.is_open and table.published[one.port] in refusing
            else one
            for one in watch.published[:PROXY_LISTENERS_MAX]
            if one.port in table.published
        )
        if ports != worker.published:
            self.spawn(task, self.commit(NotePublishedPorts(worker=worker.id, ports=ports)))

    def _find_peers(self) -> tuple[str, ...]:
        hosts = {
            one.found_host or one.host
            for one in self.term.state.workers.values()
            if not one.is_gone
        }
        links = filter(None, (session.connection for session in self.term.sessions))
        hosts |= {link.remote.rpartition(":")[0].strip("[]") for link in links}
        return tuple(sorted(hosts - {""}))


def reported_by(session: WorkerSession) -> WatchServices | None:
    """Return what the worker's proxy serves, or None if its first report is still on the way."""
    if session.watch is None and session.offers is not None and not session.offers.has_addresses:
        return WatchServices()
    return session.watch


def _awaits_wake(session: WorkerSession, watch: WatchServices) -> bool:
    routes = () if session.routes is None else session.routes.routes
    down = {one.key for one in routes if one.wake_ms and not one.endpoints}
    return bool(down) and any(one.clients and one.key in down for one in watch.uses or ())


def _stale_index(state: State, session: WorkerSession) -> int:
    holder = state.route_holders.get(session.worker)
    return holder.stale[-1].index if holder and holder.stale else 0


def allowed_keys(session: WorkerSession, watch: WatchServices) -> list[ServiceKey]:
    policy = None if session.offers is None else session.offers.policy
    keys = watch.keys[:PROXY_LISTENERS_MAX]
    return [key for key in keys if policy is None or policy.serves(key.namespace)]


def _lost(state: State, watch: WatchServices) -> tuple[AttemptId, ...]:
    """Return offline workers' ended replicas. Others close their connections after their last response."""
    return tuple(
        endpoint.attempt
        for endpoint, count in watch.connections
        if count
        and endpoint.attempt not in state.attempts
        and not ((worker := state.workers.get(endpoint.worker)) and worker.online)
    )
