"""Keeps the service proxies of workers up to date. Only their acknowledgements enter the log."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cache, partial
from typing import TYPE_CHECKING, Final

from titan import limits
from titan.api.workers import AcknowledgeRoutes
from titan.fsm.replicas.routes import is_recorded
from titan.fsm.state.model import State
from titan.ids import AttemptId
from titan.limits import PROXY_LISTENERS_MAX
from titan.master.discovery.routes import route_of
from titan.master.leader.services import LeaderService
from titan.master.process.slices import in_slices
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since
from titan.wire.messages.discovery import ServiceKey, ServiceRoutes, WatchServices

if TYPE_CHECKING:
    from titan.master.leader.worker_sessions import WorkerSession

_PEERS_EVERY_TICKS: Final = 10  # finding them visits every worker


@dataclass(eq=False)
class RoutePublisher(LeaderService):
    """Sends each worker the routes that it watches, and passes its connection counts on."""

    period_s = 0.1
    _index: int = field(default=0, init=False)
    _ticks: int = field(default=0, init=False)
    _peers: tuple[str, ...] = field(default=(), init=False)

    def is_dormant(self) -> bool:
        return not (self._ticks or self.term.sessions.watchers or self.term.state.route_holders)

    async def tick(self) -> None:
        """Compare the routes if the state has changed, and now and then for the peers."""
        state, sessions = self.term.state, self.term.sessions
        stale = (sessions.get(name) for name, holder in state.route_holders.items() if holder.stale)
        watchers = sessions.watchers | dict.fromkeys(filter(None, stale))
        if not watchers:
            self._ticks = 0
            return
        is_due, self._index = state.index != self._index, state.index
        if self._ticks % _PEERS_EVERY_TICKS == 0:
            is_due, self._peers = True, self._find_peers()
        self._ticks += 1
        async for part in in_slices(watchers, size=limits.WORKERS_PER_TURN):
            self._publish([session for session in part if session.is_open], is_due=is_due)

    def _publish(self, watchers: list[WorkerSession], *, is_due: bool) -> None:
        state = self.term.state
        route = cache(partial(route_of, state))
        for session in watchers:
            watch = session.watch or WatchServices()
            counts = {one.attempt: count for one, count in watch.connections if count}
            self.term.service_load.report(session.worker, counts)
            self._acknowledge(session, watch)
            if not is_due and session.routes is not None:
                continue
            worker = state.workers.get(session.worker)
            machine = "" if worker is None else worker.machine
            table = ServiceRoutes(
                epoch=self.term.epoch,
                routes=tuple(route(key, machine=machine) for key in _allowed(session, watch)),
                lost=_lost(state, watch),
                peers=self._peers,
                index=_stale_index(state, session),
            )
            if table != session.routes:
                session.routes = table
                if session.reads >= Since.STABLE_ADDRESSES:
                    session.tell(table)

    def _acknowledge(self, session: WorkerSession, watch: WatchServices) -> None:
        state, index = self.term.state, watch.index
        if state.version < Since.WITHHELD_PORTS or session.worker in self.tasks:
            return
        if session.reads < Since.WITHHELD_PORTS and session.routes is not None:
            index = session.routes.index  # it cannot answer, and has had a tick to follow
        holder = state.route_holders.get(session.worker)
        # Jobs from before an upgrade or a restore have routes that no assignment has recorded.
        names = dict.fromkeys(
            qualified(key.namespace, key.name) for key in _allowed(session, watch)
        )
        services = tuple(one for one in names if not is_recorded(state, session.worker, one))
        if services or (holder and holder.stale and holder.stale[0].index <= index):
            command = AcknowledgeRoutes(worker=session.worker, index=index, services=services)
            self.spawn(session.worker, self.commit(command))

    def _find_peers(self) -> tuple[str, ...]:
        hosts = {
            one.found_host or one.host
            for one in self.term.state.workers.values()
            if not one.is_gone
        }
        links = filter(None, (session.connection for session in self.term.sessions))
        hosts |= {link.remote.rpartition(":")[0].strip("[]") for link in links}
        return tuple(sorted(hosts - {""}))


def _stale_index(state: State, session: WorkerSession) -> int:
    holder = state.route_holders.get(session.worker)
    return holder.stale[-1].index if holder and holder.stale else 0


def _allowed(session: WorkerSession, watch: WatchServices) -> list[ServiceKey]:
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
