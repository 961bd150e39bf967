"""One master, assembled: what is opened, in which order, and how it is taken down again.

Everything is owned by one `AsyncExitStack`, so that whatever was opened is closed in reverse order,
also when a later step fails. The side tasks are watched: one that dies takes the process with it.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from titan.api import commands
from titan.api.base import Command
from titan.api.commands import encode_command
from titan.api.fleet import FleetStatus
from titan.config import split_address
from titan.consensus.config import RaftConfig
from titan.consensus.identity import Bindings
from titan.consensus.raft import RaftNode
from titan.consensus.transport import PeerTransport
from titan.errors import AccessDenied, Unavailable, UserError
from titan.fsm.kernel.events import AnyEvent, EpochOpened, StateReplaced, TrustChanged
from titan.ids import AttemptId, new_incarnation
from titan.limits import OVERVIEW_BEATS
from titan.master.blobs.keeper import BlobKeeper
from titan.master.blobs.ledger import BlobLedger
from titan.master.blobs.store import BlobStore
from titan.master.config import MasterConfig
from titan.master.discovery.publisher import RoutePublisher
from titan.master.exec_relay import ExecRelay
from titan.master.gateway import ClientHandler, Gateway
from titan.master.gc_tuning import keep_garbage_small
from titan.master.http.api import SEEN_TIMEOUT_S, Api
from titan.master.http.health import Operations
from titan.master.http.identities import Identities
from titan.master.http.server import Http
from titan.master.http.trusted_proxies import TrustedProxies
from titan.master.key_escrow import KeyEscrow
from titan.master.key_exchange import KeyExchange
from titan.master.leader.bundle_archives import BundleArchives
from titan.master.leader.bundle_scans import BundleScanner
from titan.master.leader.clock import LeaderClock
from titan.master.leader.clock_check import ClockCheck
from titan.master.leader.deadlock_monitor import DeadlockMonitor
from titan.master.leader.due_backups import BackupScheduler
from titan.master.leader.due_schedules import CronScheduler
from titan.master.leader.elections import CurrentLeadership
from titan.master.leader.environments import ask_workers
from titan.master.leader.event_triggers import EventTriggers
from titan.master.leader.file_triggers import FileTriggers
from titan.master.leader.leadership import Leadership
from titan.master.leader.proposer import Proposer, Settled
from titan.master.leader.replicas import ReplicaController
from titan.master.leader.services import LeaderService
from titan.master.leader.transient import ResultCollector
from titan.master.leader.version_upgrade import VersionUpgrade
from titan.master.leader.worker_sessions import WorkerSession
from titan.master.leader_forwarding import LeaderForwarding
from titan.master.logs.packs import KeptLogs, LogPacker
from titan.master.logs.reader import LogReader
from titan.master.membership.audit_notes import AuditNotes
from titan.master.membership.identity import load_identity, save_identity
from titan.master.membership.members import Joining, Members, hand_over
from titan.master.membership.peers import Peers, hello_of_master
from titan.master.metrics.attention import attention_text
from titan.master.metrics.jobs import JobFigures
from titan.master.metrics.loop_lag import LagMeter
from titan.master.metrics.throughput import Pulse
from titan.master.metrics.workers import proxy_totals, worker_figures
from titan.master.notices.alert_monitor import AlertMonitor
from titan.master.notices.outbox import Notifier, carriers
from titan.master.objects.storage import ObjectStorage
from titan.master.objects.upkeep import BlobMover, DamageChecker, ObjectCollector
from titan.master.providers.local import LocalProvider, end_launched
from titan.master.providers.registry import Providers
from titan.master.providers.strays import Strays
from titan.master.public_url import PublicUrl
from titan.master.runtime import Runtime
from titan.master.secrets import Secrets
from titan.master.state import secure_start
from titan.master.state.replica import Replica
from titan.master.storage.enforcer import StorageEnforcer
from titan.master.storage.monitor import StorageMonitor
from titan.master.storage.retention import RetentionEnforcer
from titan.master.traces.exporter import TraceExporter, Traces
from titan.master.watch.runs import RunWatches
from titan.master.worker_access import WorkerGuard
from titan.master.worker_relay import WorkerRelay
from titan.providers import ProviderContext
from titan.security.keyring import Keyring
from titan.security.permissions import EVERYBODY, MASTER, Principal
from titan.wire.connection import Connection
from titan.wire.endpoint import Listener, listen
from titan.wire.handler import Handler
from titan.wire.messages import (
    ROLE_CLIENT,
    ROLE_JOINER,
    ROLE_MASTER,
    ROLE_PEER,
    ROLE_WORKER,
    AskFleet,
    BlobStored,
    Hello,
    MasterInfo,
    Message,
    ObjectDamaged,
    ObjectStored,
    OwnTrouble,
    Welcome,
    Write,
    WriteDone,
)
from titan.wire.own_troubles import OwnTroubles, Validity
from titan.wire.room import make_room

if TYPE_CHECKING:
    from titan.master.authorities import Authorities
    from titan.master.security import Security
    from titan.master.sign_in.service import SignIns

log = logging.getLogger(__name__)
T = TypeVar("T")
EVERYWHERE: Final = ("0.0.0.0", "::")  # noqa: S104 - listened on, but no address of anybody
CURRENT_MS: Final = 1000  # since a leader was last heard
LEAVE_TIMEOUT_S: Final = 1.0  # for handing over; a supervisor's patience is longer


class Master:
    """The parts of one master and how they meet."""

    def __init__(self, config: MasterConfig, runtime: Runtime | None = None) -> None:
        around = runtime or Runtime()
        self._identity = load_identity(config.data_dir, address=config.listen)
        self._identity.join = config.join or self._identity.join
        self._config = config = msgspec.structs.replace(config, join=self._identity.join)
        self._incarnation = new_incarnation()
        self._http_address = config.http
        self._is_open = False
        self._is_real = runtime is None
        self._replica = Replica()
        self._lag = LagMeter(self._replica)
        self._own_troubles = OwnTroubles(config.data_dir, certificates=self._certificates)
        self._security = self._make_security() if config.is_safe else None
        self._client_tls = None if self._security is None else self._security.credentials.client
        self._transport, self._raft = self._make_raft(around)
        self._time_of_day_ms = around.now_ms
        self._clock = clock = LeaderClock(
            wall_ms=around.now_ms,
            monotonic_s=around.clock,
            committed_ms=lambda: self._replica.state.now_ms,
        )
        self._proposer = Proposer(
            self._raft,
            now_ms=clock.now_ms,
            corrected_ms=clock.corrected_ms,
            unsettled=lambda: self._replica.state.unsettled,
            version=lambda: self._replica.state.version,
        )
        self._peers = Peers(self._others, hello=self._greeting, tls=self._client_tls)
        self._escrow: KeyEscrow | None = None  # of the latest term
        self._keyring = keyring = (
            self._security.keyring if self._security else Keyring(config.data_dir)
        )
        self._keys = KeyExchange(
            keyring,
            self._peers,
            address=config.listen,
            voters=lambda: self._raft.status.voters,
            version=lambda: self._replica.state.version,
            on_shared=self._escrow_keys,
            now_ms=around.now_ms,
        )
        self._secrets = Secrets(
            self._keys, keyring, self._proposer, state=lambda: self._replica.state
        )
        token_of = _no_token if self._security is None else self._security.launch_token
        self._providers = Providers(
            ProviderContext(data_dir=config.data_dir),
            masters=self._all,
            token_of=token_of,
            secrets=self._secrets,
            loaded=around.providers,
        )
        pages = str(PublicUrl.parse(config.public_url))
        self._traces = Traces(self._replica, now_ms=clock.now_ms, pages=pages)
        self._leadership = CurrentLeadership(
            self._raft,
            self._replica,
            self._proposer,
            address=config.listen,
            masters=config.founders,
            now_ms=clock.now_ms,
            providers=self._providers,
            token_of=None if self._security is None else self._security.jobs.token_of,
            trace_of=self._traces.header_of,
            secrets=self._secrets,
            services=self._leader_services,
        )
        self._routes = LeaderForwarding(raft=self._raft, proposer=self._proposer, peers=self._peers)
        self._ledger = BlobLedger(self._replica, self._leadership)
        store = BlobStore(config.data_dir / "blobs")
        self._storage = StorageMonitor(
            self._replica, memory_bytes=around.memory_bytes, free_disk_bytes=store.free_bytes
        )
        self._objects = ObjectStorage(
            lambda: self._replica.state,
            secret=self._secrets.of_bucket,
            record=self._record_object,
            now_ms=clock.now_ms,
        )
        self._blobs = BlobKeeper(
            store,
            self._replica,
            self._peers,
            address=config.listen,
            publish=self._publish_blob,
            storage=self._storage,
            objects=self._objects,
            is_current=self._is_current,
        )
        self._pulse = Pulse(now_ms=clock.now_ms)
        self._job_figures = JobFigures(
            self._replica,
            now_ms=clock.now_ms,
            leads=lambda: self._proposer.leads,
            pulse=self._pulse,
        )
        self._carriers = around.carriers or carriers()
        if self._security is not None:
            self._security.sign_ins = self._make_sign_ins(self._security)
        self._gateway = self._make_gateway(self._security)
        self._raft.on_status(lambda status: self._leadership.masters_changed(status.voters))
        self._replica.listen(self._learn_cluster_id)

    def _leader_services(self, term: Leadership) -> list[LeaderService]:
        """The services that run during one term."""
        raft, peers, config, now_ms = self._raft, self._peers, self._config, self._clock.now_ms
        pages = str(PublicUrl.parse(config.public_url))
        term.sessions.archives = BundleArchives(self._blobs)
        self._escrow = KeyEscrow(term, self._keyring, self._keys)
        services = [
            self._escrow,
            VersionUpgrade(term, raft, peers, self._reads),
            ClockCheck(term, raft, peers, self._time_of_day_ms),
            CronScheduler(term, self._clock.time_of_day_ms),
            EventTriggers(term),
            FileTriggers(term, self._secrets),
            Notifier(term, self._secrets, now_ms, self._carriers, pages),
            AlertMonitor(term, raft, peers, config.listen, self._troubles, self._storage.warnings),
            DeadlockMonitor(term, now_ms),
            ReplicaController(term, now_ms),
            StorageEnforcer(term, peers, self._storage),
            RetentionEnforcer(term, now_ms),
            LogPacker(term, self._blobs),
            ObjectCollector(term, self._objects, now_ms),
            DamageChecker(term, self._objects),
            BlobMover(term, self._objects, self._blobs),
            BundleScanner(term, self._blobs),
            ResultCollector(term),
            RoutePublisher(term),
            TraceExporter(term, self._traces),
        ]
        if self._is_real:
            services.append(
                BackupScheduler(term, raft, self._secrets, self._blobs, now_ms, config.data_dir)
            )
        if config.join_secret:
            from titan.master.kubernetes.join_secret import JoinSecretPublisher

            services.append(JoinSecretPublisher(term, config.join_secret, now_ms))
        if security := self._security:
            from titan.master.authorities import CaRotation

            services.append(
                CaRotation(
                    term,
                    security.keyring,
                    self._keys,
                    self._member_ids,
                    lambda: security.authorities,
                )
            )
        return services

    async def _escrow_keys(self) -> None:
        if self._escrow is not None and self._escrow.term.is_on:
            await self._escrow.tick()

    def _make_security(self) -> Security:
        from titan.master.security import Cluster, Security  # open clusters need none of it

        return Security(
            self._config,
            member_id=self._identity.member_id,
            state=lambda: self._replica.state,
            propose=self._propose_as,
            cluster=Cluster(
                routes=lambda: self._routes,
                leads=lambda: self._proposer.leads,
                keys=lambda: self._keys,
                has_left=self._has_left,
                catch_up=lambda: self._gateway.catch_up(forwarded=False),
                write=lambda command: self._gateway.write(
                    Write(
                        client="",
                        request=0,
                        floor=0,
                        command=encode_command(command),
                        who=MASTER.name,
                    ),
                    forwarded=False,
                    by=MASTER,
                ),
            ),
        )

    async def _propose_as(self, command: Command, who: str) -> Settled:
        term = self._leadership.need()
        if not who:
            return await term.propose(command)
        return await self._proposer.submit_encoded(
            encode_command(command), client="", request=0, floor=0, attempt=AttemptId(0), who=who
        )

    def _has_left(self, member_id: str) -> bool:
        return self._transport.was_removed(member_id)

    def _make_authorities(self, security: Security) -> Authorities:
        from titan.master.authorities import Authorities

        return Authorities(
            security.keyring,
            self._keys,
            address=self._config.listen,
            state=lambda: self._replica.state,
            leadership=self._leadership,
            proposer=self._proposer,
        )

    def _make_sign_ins(self, security: Security) -> SignIns:
        from titan.master.sign_in.service import SignIns

        async def write(message: Write) -> WriteDone:
            done = await self._gateway.write(message, forwarded=False, by=MASTER)
            assert isinstance(done, WriteDone)
            await self._replica.wait_applied(done.index, timeout_s=SEEN_TIMEOUT_S)
            return done

        return SignIns(
            state=lambda: self._replica.state,
            keys=self._keys,
            keyring=security.keyring,
            write=write,
            certify=security.certify,
        )

    def _member_ids(self) -> frozenset[str]:
        others = map(self._raft.member_id, self._others())
        return frozenset([self._identity.member_id, *filter(None, others)])

    def _make_raft(self, around: Runtime) -> tuple[PeerTransport, RaftNode]:
        config = RaftConfig(
            address=self._config.listen,
            members=self._config.founders,
            data_dir=self._config.data_dir / "raft",
            member_id=self._identity.member_id,
            incarnation=self._incarnation,
            **_given(self._config),
        )
        transport = PeerTransport(
            config,
            bindings=Bindings(around.disk, self._config.data_dir / "peers.json"),
            cluster_id=lambda: self._identity.cluster_id,
            tls=self._client_tls,
        )
        node = RaftNode(
            config=config,
            machine=self._lag,
            transport=transport,
            disk=around.disk,
            clock=around.clock,
            rng=around.rng,
            on_fatal=around.on_fatal,
        )
        return transport, node

    def _make_gateway(self, security: Security | None) -> Gateway:
        notes = AuditNotes(self._replica, self._proposer)
        members = Members(
            self._raft,
            self._peers,
            notes=notes,
            address=self._config.listen,
            cluster_id=lambda: self._identity.cluster_id,
        )
        return Gateway(
            raft=self._raft,
            replica=self._replica,
            proposer=self._proposer,
            peers=self._peers,
            blobs=self._blobs,
            logs=LogReader(self._replica, self._leadership, KeptLogs(self._replica, self._blobs)),
            execs=ExecRelay(self._replica, self._leadership, self._proposer),
            watches=RunWatches(self._replica, heard_ms_ago=lambda: self._raft.status.heard_ms_ago),
            own_info=self._own_info,
            members=members,
            why=self._leadership.why,
            fleet=self._look_at_fleet,
            attention=lambda namespaces: self._leadership.need().look_at_attention(namespaces),
            environments=lambda asked: ask_workers(
                self._replica.state, self._leadership.need().sessions, asked, notes=notes
            ),
            foresee=self._leadership.foresee,
            ledger=self._ledger,
            storage=self._storage,
            routes=self._routes,
            providers=self._providers,
            keys=self._keys,
            secrets=self._secrets,
            enroll=security.enrolled if security else None,
            authorities=self._make_authorities(security) if security else None,
            sign_ins=security.sign_ins if security else None,
        )

    def _look_at_fleet(self, asked: AskFleet) -> FleetStatus:
        found = self._leadership.fleet(whole=asked.whole, run=asked.run, namespace=asked.namespace)
        if found.overview is None:
            return found
        beats = tuple(self._pulse.beats)[-OVERVIEW_BEATS:]
        overview = msgspec.structs.replace(found.overview, beats=beats)
        return msgspec.structs.replace(found, overview=overview)

    def _make_http(self) -> Http:
        security = None if self._config.is_lenient else self._security
        identities = (
            security.identities if security else Identities(lambda: self._replica.state, seals=None)
        )
        return Http(
            tls=None if security is None else security.credentials.pages,
            address=self._config.http,
            bind=self._config.bind,
            public=PublicUrl.parse(self._config.public_url),
            proxies=TrustedProxies(self._config.trusted_proxies),
            api=Api(
                gateway=self._gateway,
                replica=self._replica,
                raft=self._raft,
                pulse=self._pulse,
                identities=identities,
            ),
            operations=Operations(
                certificate_ends_ms=lambda: 0 if security is None else security.credentials.ends_ms,
                raft=self._raft,
                replica=self._replica,
                proposer=self._proposer,
                lag=self._lag,
                storage=self._storage,
                blobs=self._blobs,
                jobs=self._job_figures,
                of_workers=lambda: worker_figures(self._leadership.current),
                attention=lambda: attention_text(self._leadership.current),
                of_proxies=lambda: proxy_totals(self._leadership.current),
                traces=self._traces,
            ),
        )

    def _publish_blob(self, message: BlobStored) -> Awaitable[Message]:
        return self._routes.at_leader(
            message, lambda: self._ledger.stored(message), forwarded=False
        )

    def _record_object(self, message: ObjectStored | ObjectDamaged) -> Awaitable[Message]:
        return self._routes.at_leader(
            message, lambda: self._ledger.record(message), forwarded=False
        )

    def _is_current(self) -> bool:
        """Whether the state here is what the cluster agrees on, as far as this master can tell."""
        status = self._raft.status
        is_heard = status.is_ready or status.heard_ms_ago < CURRENT_MS
        return bool(status.leader) and is_heard and status.applied_index >= status.commit_index

    def _follows(self) -> bool:
        return not self._proposer.leads and self._is_current()

    async def open(self, stack: AsyncExitStack) -> dict[str, Coroutine[Any, Any, None]]:
        """Open everything; answers the side tasks, by name, that must run as long as the master does."""
        # 1. The port first: a second master on the same address fails before it touches the log.
        #    Who calls already is told to wait.
        tls = None
        if self._security is not None:
            await self._security.prepare()
            tls = self._security.credentials.server
        opening = listen(self._config.bound(self._config.listen), self._on_hello, tls=tls)
        listener = await _bound(opening, self._config.listen)
        stack.callback(listener.close)
        if self._security is not None:
            self._replica.listen(self._review(self._security, listener))
        save_identity(self._config.data_dir, self._identity)
        if split_address(self._config.listen)[0] in EVERYWHERE:
            log.warning(
                "other machines cannot reach this master at %s: to add remote workers or "
                "masters, set --listen to this machine's network address",
                self._config.listen,
            )
        # 2. The log: snapshot and journal are loaded and checked before anything is answered.
        if self._is_real:
            self._traces.set_up(os.environ)
        await self._raft.open()
        stack.push_async_callback(self._raft.close)
        if self._security is None and not self._config.insecure:
            secure_start.guard(
                self._replica,
                self._config,
                has_peers=lambda: self._is_open and bool(self._others()),
                started_ms=self._time_of_day_ms(),
            )
        self._learn_cluster_id(0, ())
        self._is_open = True
        http = self._make_http() if self._config.http else None
        if http is not None:
            self._http_address = await _bound(http.open(), self._config.http)
            stack.push_async_callback(http.close)
        # 3. The ways to the other masters.
        stack.callback(self._peers.close)
        stack.push_async_callback(self._providers.close)
        stack.callback(self._objects.transfers.close)
        tasks = {
            "reigns": self._leadership.run(),
            "blobs": self._blobs.run(),
            "storage": self._storage.run(),
            "keys": self._keys.run(),
            "time": self._clock.run(follows=self._follows),
        }
        if self._security is not None:
            tasks["security"] = self._security.run()
        if http is not None:
            tasks["http"] = http.run()
            tasks["pulse"] = self._pulse.run()
        if self._config.join:
            tasks["join"] = self._join()
        if self._is_real:  # the collector belongs to the process, and virtual time has no lag
            tasks["lag"] = self._lag.run()
            local = LocalProvider(ProviderContext(data_dir=self._config.data_dir))
            tasks["strays"] = Strays(local, self._raft, self._replica).run()
            tasks["garbage"] = keep_garbage_small(may_pause=lambda: not self._proposer.leads)
        return tasks

    async def _join(self) -> None:
        """Become a member. Until then a restart goes on with it, also one without --join."""
        config = self._config
        await Joining(self._raft, self._peers, address=config.listen, masters=config.join).run()
        self._identity.join = ()
        save_identity(config.data_dir, self._identity)
        await asyncio.Event().wait()  # a side task never ends by itself

    async def leave(self) -> None:
        """Before it stops: the leadership goes to another master, so that nobody waits for an election."""
        leader = await hand_over(self._raft, timeout_s=LEAVE_TIMEOUT_S)
        if leader:
            log.info("transferred leadership to %s", leader)
        if self._config.is_supervised:
            await asyncio.to_thread(end_launched, self._config.data_dir)

    def _all(self) -> tuple[str, ...]:
        status = self._raft.status
        return (*status.voters, *status.learners)

    def _others(self) -> tuple[str, ...]:
        return tuple(each for each in self._all() if each != self._config.listen)

    @property
    def pages(self) -> str:
        """The address of the dashboard, for people."""
        is_open = self._security is None or self._config.is_lenient
        own = f"{'http' if is_open else 'https'}://{self._http_address}/"
        public = PublicUrl.parse(self._config.public_url)
        return f"{own}, behind a proxy {public}" if public.origin else own

    async def invitations(self) -> tuple[str, ...]:
        """The commands by which others join a cluster that this master has just founded."""
        return () if self._security is None else await self._security.invited()

    @property
    def http_address(self) -> str:
        """Where HTTP is served, "" when it is not."""
        return self._http_address

    def _greeting(self) -> Hello:
        return hello_of_master(
            address=self._config.listen,
            cluster_id=self._identity.cluster_id,
            incarnation=self._incarnation,
        )

    def _on_hello(self, connection: Connection, hello: Hello) -> tuple[Welcome, Handler]:
        if not self._is_open:
            raise Unavailable("this master is still starting")
        ours = self._identity.cluster_id
        if hello.cluster_id and ours and hello.cluster_id != ours:
            raise AccessDenied(
                f"this master belongs to the cluster {ours}, the caller to {hello.cluster_id}",
                hint="check the addresses and the caller's data directory",
            )
        welcome = Welcome(
            has_namespaces=True,
            cluster_version=self._replica.state.version,
            cluster_id=ours,
            id=self._identity.member_id,
            leader=self._raft.status.leader,
            masters=tuple(MasterInfo(id="", address=address) for address in self._all()),
            address=self._config.listen,
        )
        if self._security is not None:
            if hello.role == ROLE_JOINER and connection.is_encrypted:
                return welcome, self._security.joiner()
            principal = self._security.admit(connection, hello)
            if principal.is_person:
                authorities = self._security.authorities
                welcome = msgspec.structs.replace(
                    welcome, authorities=authorities, namespace=principal.home
                )
            handler = self._handler_for(connection, hello, principal)
            if principal.worker and hello.role == ROLE_WORKER:
                handler = WorkerGuard(handler, principal, self._gateway.files)
            return welcome, handler
        return welcome, self._handler_for(connection, hello, EVERYBODY)

    def _handler_for(self, connection: Connection, hello: Hello, principal: Principal) -> Handler:
        if hello.role == ROLE_CLIENT:
            return ClientHandler(self._gateway, forwarded=False, principal=principal)
        if hello.role == ROLE_MASTER:
            return ClientHandler(self._gateway, forwarded=True)
        if hello.role == ROLE_WORKER:
            status = self._raft.status
            if hello.unreachable and hello.unreachable == status.leader in status.peers_up:
                return WorkerRelay(
                    status.leader, hello=hello, blobs=self._blobs, tls=self._client_tls
                )
            return WorkerSession(self._leadership.need().sessions, self._blobs)
        if hello.role == ROLE_PEER:
            return self._transport.accept(connection, hello)
        raise AccessDenied(f"unknown role {hello.role!r}")

    def _reads(self) -> int:
        """The version that this master lets the cluster go to."""
        return self._replica.state.version if self._config.holds_version else commands.VERSION

    def _own_info(self) -> MasterInfo:
        status = self._raft.status
        return MasterInfo(
            id=self._identity.member_id,
            address=self._config.listen,
            http=self._http_address,
            role=str(status.role),
            troubles=self._troubles(),
            term=status.term,
            applied_index=status.applied_index,
            version=self._reads(),
            now_ms=self._time_of_day_ms(),
            cluster_version=self._replica.state.version,
            holds_version=self._config.holds_version,
            memory_bytes=self._storage.memory_bytes,
            untraced=self._traces.problem,
            service_errors=self._leadership.service_errors(),
        )

    def _troubles(self) -> tuple[OwnTrouble, ...]:
        return self._own_troubles.look() if self._is_real else ()

    def _certificates(self) -> Iterator[tuple[str, Validity]]:
        if self._security is not None and self._security.credentials.exist:
            whose = f"of master {self._config.listen}"
            yield from self._security.credentials.validities(whose)

    @staticmethod
    def _review(
        security: Security, listener: Listener
    ) -> Callable[[int, Sequence[AnyEvent]], None]:
        """Whoever is shut out loses open connections too."""

        def changed(_index: int, events: Sequence[AnyEvent]) -> None:
            security.jobs.after(events)
            if any(isinstance(event, (TrustChanged, StateReplaced)) for event in events):
                asyncio.get_running_loop().call_soon(security.review, listener.connections)

        return changed

    def _learn_cluster_id(self, index: int, events: Sequence[AnyEvent]) -> None:
        named = self._replica.state.cluster_id
        if named == self._identity.cluster_id or not named:
            return
        if events and not any(isinstance(event, (EpochOpened, StateReplaced)) for event in events):
            return
        self._identity.cluster_id = named
        save_identity(self._config.data_dir, self._identity)


def _given(config: MasterConfig) -> dict[str, int]:
    """The settings of consensus that this master was told to change."""
    given = {}
    if config.rtt_budget_ms:
        given["rtt_budget_ms"] = config.rtt_budget_ms
    if config.snapshot_entries:
        given["snapshot_entries"] = config.snapshot_entries
        given["keep_entries"] = config.snapshot_entries // 5
    return given


async def _bound(opening: Coroutine[Any, Any, T], address: str) -> T:
    try:
        return await opening
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise UserError(
                f"{address} is in use by another process",
                hint="stop it, or choose another port",
            ) from None
        raise UserError(f"cannot listen on {address}: {error.strerror}") from None


async def run_master(
    config: MasterConfig,
    *,
    stop: asyncio.Event,
    ready: Callable[[str], None] | None = None,
    runtime: Runtime | None = None,
) -> None:
    """Run one master until `stop` is set. `ready` is told in one line once it serves.

    Raises `UserError` for what the caller can mend and `Fatal` when the data must not be used.
    """
    config.check()
    make_room()
    if config.join_secret:
        from titan.master.kubernetes.join_secret import resolve

        if (resolved := await resolve(config, stop=stop)) is None:
            return
        config = resolved
    async with AsyncExitStack() as stack:
        master = Master(config, runtime)
        tasks = [
            asyncio.create_task(work, name=name)
            for name, work in (await master.open(stack)).items()
        ]
        stack.push_async_callback(_cancel, tasks)
        if ready is not None:
            http = f", {master.pages}" if master.http_address else ""
            ready(f"master {config.listen} serves{http}")
            inviting = asyncio.create_task(_invite(master, ready), name="invitations")
            stack.push_async_callback(_cancel, [inviting])
        stopping = asyncio.create_task(stop.wait(), name="stop")
        stack.push_async_callback(_cancel, [stopping])
        done, _ = await asyncio.wait({stopping, *tasks}, return_when=asyncio.FIRST_COMPLETED)
        if stopping in done:
            await master.leave()
        for task in done - {stopping}:
            task.result()  # a side task never ends by itself: this raises what killed it


def _no_token(_launch: str) -> str:
    """Of a launch in an open cluster."""
    return ""


async def _invite(master: Master, ready: Callable[[str], None]) -> None:
    while lines := await master.invitations():
        for line in lines:
            ready(line)


async def _cancel(tasks: Sequence[asyncio.Task[Any]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
