"""What clients and other masters may ask of this master, and where each request is served.

Writes and linearizable reads are the leader's; a follower forwards them, once. Watches and stale reads
are served here. A forwarded request is never forwarded again: it fails with `not_leader`.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

import msgspec

from titan.api.attention import Attention, GetAttention
from titan.api.authorities import RotateAuthority
from titan.api.base import ClientCommand, Query
from titan.api.cluster import NoteSpansSent
from titan.api.commands import (
    decode_client_command,
    encode_command,
    prepare_client_decoder,
    refuse_unreadable,
)
from titan.api.coordination import KvGet
from titan.api.files import GetArtifact, KeepLogs
from titan.api.fleet import FleetStatus
from titan.api.gates import DecideGate
from titan.api.jobs import GetJob
from titan.api.namespaces import ListNamespaces
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.queries import decode_query
from titan.api.rules import CLUSTER
from titan.api.runs import SubmitRun
from titan.api.schedules import TriggerSchedule
from titan.api.secrets import FinishRotation
from titan.api.security import AddAccessToken, AddJoinToken, ListOwned
from titan.api.triggers import SetTriggers
from titan.api.volumes import WorkerReport
from titan.api.workers import SetPool
from titan.consensus.api import Raft
from titan.errors import AccessDenied, Conflict, NotLeader, ProtocolError, Unavailable, UserError
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.views import read
from titan.ids import DEFAULT_NAMESPACE, Digest, JobId, RunId
from titan.limits import WHO_CHARS_MAX
from titan.master import job_identity, namespaces, rights, worker_access
from titan.master.blobs.access import BlobAccess
from titan.master.blobs.keeper import BlobKeeper
from titan.master.blobs.ledger import BlobLedger
from titan.master.exec_relay import ExecRelay, authorize
from titan.master.key_exchange import KeyExchange
from titan.master.leader.dispatch import described
from titan.master.leader.proposer import Answer, Proposer, write_done
from titan.master.leader_forwarding import LEADER_WAIT_S, LeaderForwarding
from titan.master.logs.reader import LogReader
from titan.master.membership.audit_notes import UNDECLARED
from titan.master.membership.members import Members
from titan.master.membership.peers import Peers
from titan.master.objects.probing import probe
from titan.master.providers.registry import Providers
from titan.master.replies import LargeReplies, reply
from titan.master.secrets import Secrets
from titan.master.state.replica import Replica
from titan.master.storage.monitor import StorageMonitor
from titan.master.watch.runs import RunWatches
from titan.sched.explain_types import Why
from titan.security.permissions import (
    ANYWHERE,
    EVERYBODY,
    MESSAGES,
    NOBODY,
    OPERATE,
    JobScope,
    Principal,
    need,
)
from titan.spec import traceparent
from titan.spec.namespaces import MARK
from titan.spec.triggers import looks_for_files
from titan.spec.version_gates import Since
from titan.spec.versions import known_to
from titan.wire.channel import Stream
from titan.wire.connection import Connection
from titan.wire.handler import Refusing
from titan.wire.messages import (
    AddMaster,
    AskEnvironments,
    AskFleet,
    BlobAt,
    BlobList,
    BlobMissing,
    BlobOffset,
    BlobStored,
    CheckKeyring,
    ClusterInfo,
    DescribeJob,
    Enroll,
    Exec,
    ExplainJob,
    FetchLeftFiles,
    FinishObject,
    FleetSeen,
    Follow,
    GetBlob,
    GetCluster,
    GetRingKeys,
    GetSnapshot,
    GetStorage,
    JobExplained,
    KeepRingKeys,
    KeyringChecked,
    MasterInfo,
    Message,
    ObjectDamaged,
    ObjectStored,
    ProbeBucket,
    PutBlob,
    PutSecret,
    PutSignIn,
    Read,
    ReadDone,
    ReadLog,
    RemoveMaster,
    ReplaceAuthority,
    RotateSecrets,
    StartObject,
    TakeSnapshot,
    TransferLeadership,
    WatchKeys,
    WatchRun,
    WhoAmI,
    Write,
    YouAre,
)
from titan.wire.messages.base import Scoped
from titan.wire.promise import Promise

if TYPE_CHECKING:
    from titan.master.authorities import Authorities
    from titan.master.sign_in.service import SignIns

READ_TIMEOUT_S: Final = 5.0

_encode = msgspec.msgpack.Encoder().encode
_DIGEST: Final = b"\xd9\x40"  # how msgpack begins a string of 64 bytes
_MARK: Final = MARK.encode()
_BARRIER: Final = Read(query=_encode(KvGet(key="")))


class Gateway:
    """Everything a request needs, shared by all client and master connections."""

    def __init__(
        self,
        *,
        raft: Raft,
        replica: Replica,
        proposer: Proposer,
        peers: Peers,
        blobs: BlobKeeper,
        ledger: BlobLedger,
        storage: StorageMonitor,
        logs: LogReader,
        execs: ExecRelay,
        watches: RunWatches,
        own_info: Callable[[], MasterInfo],
        members: Members,
        why: Callable[[RunId, JobId], Why],
        fleet: Callable[[AskFleet], FleetStatus],
        attention: Callable[[tuple[str, ...]], Attention],
        environments: Callable[[AskEnvironments], Awaitable[Message]],
        foresee: Callable[[SubmitRun], None],
        routes: LeaderForwarding,
        providers: Providers | None = None,
        keys: KeyExchange | None = None,
        secrets: Secrets | None = None,
        enroll: Callable[[Enroll], Awaitable[Message]] | None = None,
        authorities: Authorities | None = None,
        sign_ins: SignIns | None = None,
    ) -> None:
        self._raft = raft
        self._replica = replica
        self._proposer = proposer
        self._peers = peers
        self._blobs = blobs
        self._ledger = ledger
        self._storage = storage
        self._logs = logs
        self._execs = execs
        self._watches = watches
        self._own_info = own_info
        self._members = members
        self._why = why
        self._fleet = fleet
        self._attention = attention
        self._environments = environments
        self._foresee = foresee
        self._routes = routes
        self._providers = providers
        self._large_replies = LargeReplies()
        self.files = BlobAccess(replica, catch_up=lambda: self.catch_up(forwarded=False))
        self.keys, self.secrets = keys, secrets
        self.enroll, self.authorities, self.sign_ins = enroll, authorities, sign_ins  # with TLS
        prepare_client_decoder()

    # --- calls --------------------------------------------------------------------------------

    def write(
        self, message: Write, *, forwarded: bool, by: Principal = EVERYBODY
    ) -> Awaitable[Message]:
        """Commit a client's command, here or at the leader. `by`: who asks, as it was proved."""
        try:
            command = decode_client_command(message.command)
        except msgspec.DecodeError as error:
            raise UserError(f"invalid client command: {error}") from None
        if by.worker and not forwarded:
            return self._write_of_worker(message, command, by)
        if not forwarded and (
            by is not EVERYBODY or message.namespace or self._replica.state.namespaces
        ):
            message, by = self._admit_write(message, command, by)
        if by is not EVERYBODY and not forwarded:
            message, command = _signed(message, command, by)
            if by.job is not None or by.scopes or self._names_files(command, by):
                return self._write_checked(message, command, by)
        elif message.token and not forwarded:
            message = msgspec.structs.replace(message, token="")
        if isinstance(command, SetPool) and not forwarded:
            return self._write_pool(message, command, by)
        return self._write(message, command, forwarded=forwarded)

    async def _write_pool(self, message: Write, command: SetPool, by: Principal) -> Message:
        """Providers check their pools here, because apply must not depend on installed plug-ins."""
        if self._providers is not None:
            await self.catch_up(forwarded=False)
            await self._providers.check(self._replica.state, command, by)
        return await self._write(message, command, forwarded=False)

    def _names_files(self, command: ClientCommand, by: Principal) -> bool:
        """A cheap filter. The client's own encoding of the command may not be the canonical one."""
        return self.files.restricts(by) and _DIGEST in encode_command(command)

    def _admit_write(
        self, message: Write, command: ClientCommand, by: Principal
    ) -> tuple[Write, Principal]:
        """The write in its namespace, and the caller with its rights there."""
        if command.rules.scope is CLUSTER:
            return msgspec.structs.replace(message, namespace=""), by
        if any(
            isinstance(part, SetTriggers) and looks_for_files(part.triggers.values())
            for part in rights.parts_of(command)
        ):
            need(by, OPERATE, what="set file triggers, which run with the masters' permissions")
        return namespaces.admit(self._replica.state, message, by, about=command)

    def admit(self, message: Message, by: Principal) -> Message:
        """Any request but a write or read, in its namespace. Raises unless the caller may ask so."""
        name = type(message).__name__
        if by.worker:
            if name not in worker_access.REQUESTS:
                raise worker_access.denied(by)
            return message
        if name in ANYWHERE:
            by = by.anywhere() if by.namespaces else by
        elif isinstance(message, Scoped):
            message, by = namespaces.admit(self._replica.state, message, by, about=message)
        if by is not EVERYBODY:
            need(by, MESSAGES.get(name, NOBODY), what=f"request {name}")
        return message

    async def _write_checked(
        self, message: Write, command: ClientCommand, by: Principal
    ) -> Message:
        """The same for those whose rights depend on what the command is about."""
        if any(run not in self._replica.state.runs for run in rights.runs_of(command, by)):
            await self.catch_up(forwarded=False)
        if self._names_files(command, by):
            await self.files.check_command(command, by)
        rights.check(seen_from(self._replica.state, by.namespace), command, by)
        if isinstance(command, SetPool):
            return await self._write_pool(message, command, by)
        return await self._write(message, command, forwarded=False)

    async def _write_of_worker(
        self, message: Write, command: ClientCommand, by: Principal
    ) -> Message:
        """A worker stores logs, reports on its volumes, and publishes its attempts' checkpoints."""
        worker_access.check_write(self._replica.state, command, by)
        await self.files.check_command(command, by)
        if isinstance(command, KeepLogs | WorkerReport):
            return await self._write(message, command, forwarded=False)
        if message.attempt not in self._replica.state.attempts:
            await self.catch_up(forwarded=False)
        job = job_identity.of_worker(self._replica.state, by.worker, message.attempt)
        return await self._write(*_signed(message, command, job), forwarded=False)

    def _write(
        self, message: Write, command: ClientCommand, *, forwarded: bool
    ) -> Awaitable[Message]:
        version = self._replica.state.version
        if isinstance(command, SavePipeline):
            message, command = _known(message, command, version=version)
        elif version < Since.SUBMITTED_SOURCE and bool(getattr(command, "source_file", None)):
            command = msgspec.structs.replace(command, source_file=Digest(""))
            message = msgspec.structs.replace(message, command=encode_command(command))
        elif version < Since.TOKEN_ISSUERS and isinstance(command, AddJoinToken | AddAccessToken):
            command = msgspec.structs.replace(command, issuer="")
            message = msgspec.structs.replace(message, command=encode_command(command))
        refuse_unreadable(command, version=version)
        if message.attempt:
            job_identity.refuse_undecided(self._replica.state, message.attempt)
        if self._proposer.leads and self._storage.try_admit(message, command):
            return _when_settled(
                self._propose(message, command),
                otherwise=lambda: self._routes.at_leader(
                    message, lambda: self._write_here(message, command), forwarded=forwarded
                ),
            )
        connection = None if self._proposer.leads else self._routes.to_leader()
        if connection is not None and not forwarded:
            return connection.ask(message)  # the common case, without a task of its own
        return self._routes.at_leader(
            message, lambda: self._write_here(message, command), forwarded=forwarded
        )

    def _propose(self, message: Write, command: ClientCommand) -> Answer:
        is_plain = message.client and not message.namespace and _MARK not in message.command
        answer = self._storage.last_write = self._proposer.submit_encoded(
            message.command,
            client=message.client,
            request=message.request,
            floor=self._storage.floor_of(message),
            attempt=message.attempt,
            who="" if message.attempt else message.who[:WHO_CHARS_MAX] or UNDECLARED,
            token=message.token if self._replica.state.version >= Since.JOB_TOKENS else "",
            trace=self._trace_of(message, command) if message.trace else "",
            namespace="" if is_plain else self._namespace_of(message),
        )
        if isinstance(command, SubmitRun):
            self._foresee(command)
        return answer

    def _namespace_of(self, message: Write) -> str:
        """What the proposal says. The state machine does not look at one that says nothing and has no
        client, or comes while there are no namespaces: a qualified name must not get past it that way."""
        state = self._replica.state
        if state.version < Since.NAMESPACES:
            return ""  # no master has admitted another than the default one
        return message.namespace or (
            "" if message.attempt and state.namespaces else DEFAULT_NAMESPACE
        )

    def _trace_of(self, message: Write, command: ClientCommand) -> str:
        """The trace that a run continues, if the command starts one."""
        if not isinstance(command, SubmitRun | SubmitSaved | TriggerSchedule):
            return ""
        found = traceparent.read(message.trace)
        return str(found) if found and self._replica.state.version >= NoteSpansSent.since else ""

    async def _write_here(self, message: Write, command: ClientCommand) -> Message:
        await self._storage.admit(message, command)
        return write_done(await self._propose(message, command))

    async def read(self, message: Read, *, forwarded: bool, by: Principal = EVERYBODY) -> Message:
        """Answer a question, linearizably unless it says `stale`."""
        try:
            query = decode_query(message.query)
        except msgspec.DecodeError as error:
            raise UserError(f"unknown or invalid query: {error}") from None
        if by.worker:
            state = worker_access.visible_state(self._replica.state, query, by)
            return ReadDone(index=state.index, value=_encode(read(state, query)))
        if isinstance(query, ListNamespaces):  # the answer depends on who asks
            await self.catch_up(forwarded=forwarded)
            state = self._replica.state
            return ReadDone(index=state.index, value=_encode(namespaces.open_to(state, by)))
        if not forwarded:
            if isinstance(query, GetAttention):  # the leader believes this list
                viewable = namespaces.viewable(self._replica.state, by, wanted=query.namespaces)
                query = GetAttention(namespaces=viewable)
                message = msgspec.structs.replace(message, query=_encode(query))
            message, by = namespaces.admit(self._replica.state, message, by, about=query)
        if by is not EVERYBODY:
            tag = str(type(query).__struct_config__.tag)
            need(by, query.permission.right, what=f"query {tag}")
        if message.stale:
            return self._answer(query, message, age_ms=self._raft.status.heard_ms_ago)
        done = await self._routes.at_leader(
            message, lambda: self._read_here(query, message), forwarded=forwarded
        )
        if isinstance(query, GetArtifact):
            self.files.note_artifact(done, by)
        return done

    async def read_chunked(self, message: Read, channel: Stream, *, by: Principal) -> Message:
        """The same for a reply of any size, from this master's state once that is up to date."""
        await self.catch_up(forwarded=False)
        local = msgspec.structs.replace(message, stale=True)
        return await self._large_replies.send(
            channel, lambda: self.read(local, forwarded=False, by=by)
        )

    async def _read_here(self, query: Query, message: Read) -> Message:
        await self._raft.read_index(timeout_s=READ_TIMEOUT_S)
        if isinstance(query, GetAttention):
            found = self._attention(query.namespaces)
            return ReadDone(index=self._replica.state.index, value=_encode(found))
        return self._answer(query, message, age_ms=0)

    def _answer(self, query: Query, message: Read, *, age_ms: int) -> ReadDone:
        state = self._replica.state
        if not isinstance(query, ListOwned):  # for admins, across namespaces
            state = seen_from(state, message.namespace)
        return reply(state, query, message, age_ms=age_ms)

    async def explain(self, message: ExplainJob, *, forwarded: bool) -> Message:
        """Why a job waits: the planner knows, and it is the leader's."""
        return await self._routes.at_leader(
            message, lambda: self._explain_here(message), forwarded=forwarded
        )

    async def _explain_here(self, message: ExplainJob) -> Message:
        await self._raft.read_index(timeout_s=READ_TIMEOUT_S)
        state = seen_from(self._replica.state, message.namespace)
        view = read(state, GetJob(job=message.job, run=message.run))
        return JobExplained(index=state.index, why=_encode(self._why(view.run, view.id)))

    async def fleet(self, message: AskFleet, *, forwarded: bool) -> FleetStatus:
        """How the workers fare and what waits: the leader knows."""
        if self._replica.state.version < Since.FLEET_QUERY:
            raise Unavailable(
                "not every master supports worker status queries",
                hint="finish upgrading the masters",
            )
        if self._proposer.leads:
            return self._fleet(message)
        answer = await self._routes.at_leader(
            message, lambda: self.tell_fleet(message), forwarded=forwarded
        )
        assert isinstance(answer, FleetSeen)
        return msgspec.msgpack.decode(answer.fleet, type=FleetStatus)

    async def tell_fleet(self, message: AskFleet) -> FleetSeen:
        """The same for another master; raises `NotLeader` when this one does not lead."""
        return FleetSeen(fleet=_encode(self._fleet(message)))

    async def environments(self, message: AskEnvironments, *, forwarded: bool) -> Message:
        """What workers have built: only the leader can ask them."""
        if self._replica.state.version < Since.ENVIRONMENTS:
            raise Unavailable(
                "not every master can list environments", hint="finish upgrading the masters"
            )
        return await self._routes.at_leader(
            message, lambda: self._environments(message), forwarded=forwarded
        )

    async def storage(self, message: GetStorage, *, forwarded: bool) -> ReadDone:
        """Usage and budgets as the leader enforces them. An older leader cannot be asked."""
        if message.stale or self._replica.state.version < Since.STORAGE_BUDGETS:
            return await self._storage.report(message)
        found = await self._routes.at_leader(
            message, lambda: self._storage.report(message), forwarded=forwarded
        )
        assert isinstance(found, ReadDone)
        return found

    async def cluster(self) -> ClusterInfo:
        """The masters as this one sees them."""
        status = self._raft.status
        others = await self._peers.infos()
        return ClusterInfo(
            cluster_id=self._replica.state.cluster_id,
            leader=status.leader,
            masters=self._members.described([self._own_info(), *others]),
        )

    def govern(self, message: Message, *, forwarded: bool) -> Awaitable[Message]:
        """Change the masters, move the leadership or take a snapshot: the leader's to do."""
        return self._routes.at_leader(
            message, lambda: self._members.serve(message), forwarded=forwarded
        )

    async def change_secrets(
        self, message: PutSecret | RotateSecrets, *, forwarded: bool
    ) -> Message:
        """Set a secret, or encrypt all of them anew: the leader's to do."""
        assert self.secrets is not None
        refuse_unreadable(FinishRotation(key=""), version=self._replica.state.version)
        serve = self.secrets.serve
        return await self._routes.at_leader(message, lambda: serve(message), forwarded=forwarded)

    async def check_keyring(self, by: Principal) -> KeyringChecked:
        """Check this master's key ring against the current state."""
        await self.catch_up(forwarded=False)
        assert self.secrets is not None
        return KeyringChecked(status=await self.secrets.check(by))

    async def replace_authority(self, message: ReplaceAuthority, *, forwarded: bool) -> Message:
        """Let another authority sign certificates: the leader's to do."""
        authorities = self.authorities
        if authorities is None:
            raise Conflict(
                "TLS is not enabled, so this cluster has no certificate authority",
                reason="not_safe",
            )
        if self._replica.state.version < RotateAuthority.since:
            raise Unavailable(
                "not every master supports CA rotation",
                hint="finish upgrading the masters",
            )
        return await self._routes.at_leader(
            message, lambda: authorities.replace(message), forwarded=forwarded
        )

    def own_info(self) -> MasterInfo:
        """What this master says of itself."""
        return self._own_info()

    def ask_of_blobs(
        self,
        message: BlobMissing | BlobOffset | BlobStored,
        *,
        forwarded: bool,
        by: Principal = EVERYBODY,
    ) -> Awaitable[Message]:
        """Which blobs would have to be uploaded, and from where on; who holds one."""
        match message:
            case BlobMissing() | BlobOffset() if self.files.restricts(by):
                return self._ask_of_usable_blobs(message, by)
            case BlobOffset():
                return self._blobs.offset(message)
            case BlobMissing():
                return self._routes.at_leader(
                    message, lambda: self._ledger.missing(message), forwarded=forwarded
                )
        if not forwarded:
            raise AccessDenied("only masters can report their blobs")
        return self._routes.at_leader(
            message, lambda: self._ledger.stored(message), forwarded=forwarded
        )

    async def ask_of_objects(self, message: Message, *, forwarded: bool, by: Principal) -> Message:
        """Direct uploads to object storage, and what masters find out about it."""
        if isinstance(message, ProbeBucket):
            await self.catch_up(forwarded=forwarded)
            return await probe(self._blobs.objects, message)
        if not isinstance(message, ObjectStored | ObjectDamaged):
            async with self._storage.uploading(0):  # its record counts against the memory budget
                return await self._blobs.objects.serve(message, uploader=self.files.uploader(by))
        if not forwarded:
            raise AccessDenied("only masters can report objects")
        return await self._routes.at_leader(
            message, lambda: self._ledger.record(message), forwarded=forwarded
        )

    async def _ask_of_usable_blobs(
        self, message: BlobMissing | BlobOffset, by: Principal
    ) -> Message:
        """The same, where a blob that the caller may not use counts as missing."""
        if isinstance(message, BlobOffset):
            at = await self._blobs.offset(message)
            return BlobAt(offset=0) if at.is_whole else at
        missing = await self.files.unusable(message.digests, by)
        if usable := tuple(one for one in message.digests if one not in missing):
            gone = await self.ask_of_blobs(BlobMissing(digests=usable), forwarded=False)
            assert isinstance(gone, BlobList)
            missing.update(gone.digests)
        return BlobList(digests=tuple(one for one in message.digests if one in missing))

    # --- channels -----------------------------------------------------------------------------

    async def channel(
        self, message: Message, channel: Stream, *, forwarded: bool, by: Principal = EVERYBODY
    ) -> Message:
        """Serve a channel here or relay it to the leader."""
        match message:
            case GetBlob():
                await self.files.check_read(message.digest, by)
                is_known = message.digest in self._replica.state.blobs
                if not (is_known or forwarded or self._blobs.store.has(message.digest)):
                    await self.catch_up(forwarded=False)  # its upload may be acknowledged already
                return await self._blobs.get(message, channel, may_fetch=not forwarded)
            case WatchRun():
                await self._catch_up_to_watch(message, forwarded=forwarded)
                return await self._watches.run(message, channel)
            case WatchKeys():
                await self.catch_up(forwarded=forwarded)
                return await self._watches.keys.serve(message, channel)
            case Follow():
                await self.catch_up(forwarded=forwarded)
                return await self._watches.follows.serve(message, channel)
            case Exec():
                return await self.exec(message, channel, forwarded=forwarded, by=by)
            case PutBlob(replica=True) if not forwarded:  # copies are exempt from the disk budget
                raise AccessDenied("only masters can replicate blobs")
            case PutBlob() if (
                message.replica or self._replica.state.version >= Since.RESUMABLE_UPLOADS
            ):
                return await self._blobs.put(
                    message,
                    channel,
                    uploader=self.files.uploader(by),
                    needs_proof=self.files.restricts(by),
                )
            case PutBlob() | ReadLog() | GetSnapshot() | FetchLeftFiles():
                deadline_s = time.monotonic() + LEADER_WAIT_S
                leader = await self._routes.leader(deadline_s, forwarded=forwarded)
                if leader:
                    return await self._routes.relay(leader, message, channel)
                if isinstance(message, PutBlob):
                    return await self._blobs.put(message, channel)
                if isinstance(message, GetSnapshot):
                    return await self._members.send_snapshot(channel)
                if isinstance(message, FetchLeftFiles):
                    return await self._execs.fetch_left_files(message, channel)
                return await self._logs.read(message, channel)
        raise ProtocolError(f"unexpected channel {type(message).__name__}")

    async def exec(
        self, message: Exec, channel: Stream, *, forwarded: bool, by: Principal
    ) -> Message:
        """Authorize a session here, and serve it at the leader."""
        if not forwarded:
            await self.catch_up(forwarded=False)
            message = authorize(self._replica.state, message, by)
        leader = await self._routes.leader(time.monotonic() + LEADER_WAIT_S, forwarded=forwarded)
        if leader:
            return await self._routes.relay(leader, message, channel)
        return await self._execs.serve(message, channel)

    async def describe(self, message: DescribeJob) -> Message:
        """What a worker is told of a job, without secrets."""
        await self.catch_up(forwarded=False)
        return described(self._replica.state, message)

    async def _catch_up_to_watch(self, message: WatchRun, *, forwarded: bool) -> None:
        """A client that waits for a short job shares the Raft round of its result."""
        if self._proposer.leads and self._watches.has_to_wait(message):
            with contextlib.suppress(NotLeader):
                await self._raft.read_index(timeout_s=READ_TIMEOUT_S, is_lazy=True)
                return
        await self.catch_up(forwarded=forwarded)

    async def catch_up(self, *, forwarded: bool) -> None:
        """Until this master has applied what was committed when the request came."""
        done = await self.read(_BARRIER, forwarded=forwarded)
        assert isinstance(done, ReadDone)
        await self._replica.wait_applied(done.index, timeout_s=READ_TIMEOUT_S)


class ClientHandler(Refusing):
    """The handler of a connection from a client, or from another master when `forwarded`."""

    def __init__(
        self, gateway: Gateway, *, forwarded: bool, principal: Principal = EVERYBODY
    ) -> None:
        self._gateway = gateway
        self._principal = principal
        self._forwarded = forwarded

    def on_call(self, connection: Connection, message: Message) -> Awaitable[Message] | Message:
        """Serve a call."""
        match message:
            case Write():
                return self._gateway.write(message, forwarded=self._forwarded, by=self._principal)
            case Read():
                return self._gateway.read(message, forwarded=self._forwarded, by=self._principal)
        if not self._forwarded:
            message = self._gateway.admit(message, self._principal)
        match message:
            case BlobMissing() | BlobOffset() | BlobStored():
                return self._gateway.ask_of_blobs(
                    message, forwarded=self._forwarded, by=self._principal
                )
            case StartObject() | FinishObject() | ProbeBucket() | ObjectStored() | ObjectDamaged():
                return self._gateway.ask_of_objects(
                    message, forwarded=self._forwarded, by=self._principal
                )
            case Enroll() if self._forwarded and self._gateway.enroll is not None:
                return self._gateway.enroll(message)
            case GetRingKeys() | KeepRingKeys() if self._gateway.keys is not None:
                if not self._forwarded:
                    raise AccessDenied("only masters can request keys")
                if connection.is_encrypted and isinstance(message, GetRingKeys):
                    return self._gateway.keys.give(message, to=connection.hello.address)
                return self._gateway.keys.serve(message)
            case PutSecret() | RotateSecrets():
                message = msgspec.structs.replace(message, who=self._principal.signed(message.who))
                return self._gateway.change_secrets(message, forwarded=self._forwarded)
            case PutSignIn():
                by = self._principal.signed(message.who)
                return need_sign_ins(self._gateway.sign_ins).put(
                    msgspec.structs.replace(message, who=by)
                )
            case CheckKeyring():
                return self._gateway.check_keyring(self._principal)
            case WhoAmI():
                return _you_are(self._principal, message.namespace)
            case ExplainJob():
                return self._gateway.explain(message, forwarded=self._forwarded)
            case DescribeJob():
                return self._gateway.describe(message)
            case GetStorage():
                return self._gateway.storage(message, forwarded=self._forwarded)
            case AskEnvironments():
                asked = msgspec.structs.replace(message, who=self._principal.signed(message.who))
                return self._gateway.environments(asked, forwarded=self._forwarded)
            case AskFleet():
                return self._gateway.tell_fleet(message)
            case GetCluster():
                if self._forwarded:
                    return self._gateway.own_info()
                return self._gateway.cluster()
            case AddMaster() | RemoveMaster() | TransferLeadership():
                signed = msgspec.structs.replace(message, who=self._principal.signed(message.who))
                return self._gateway.govern(signed, forwarded=self._forwarded)
            case ReplaceAuthority():
                order = msgspec.structs.replace(message, who=self._principal.signed(message.who))
                return self._gateway.replace_authority(order, forwarded=self._forwarded)
            case TakeSnapshot():
                return self._gateway.govern(message, forwarded=self._forwarded)
        return super().on_call(connection, message)

    async def on_channel(
        self, connection: Connection, message: Message, channel: Stream
    ) -> Message:
        """Serve a channel."""
        if not self._forwarded:
            if isinstance(message, Read):
                return await self._gateway.read_chunked(message, channel, by=self._principal)
            message = self._gateway.admit(message, self._principal)
        return await self._gateway.channel(
            message, channel, forwarded=self._forwarded, by=self._principal
        )


def _signed(message: Write, command: ClientCommand, by: Principal) -> tuple[Write, ClientCommand]:
    """The write in the name of who was proved to ask, whatever it says itself."""
    tag = str(type(command).__struct_config__.tag)
    need(by, command.rules.permission.right, what=f"run the command {tag}")
    if by.job is not None:
        return _signed_by_job(message, command, by, by.job)
    if message.attempt:
        raise AccessDenied(f"{by.name} cannot write on behalf of a job")
    if isinstance(command, DecideGate):
        role = command.role if command.role in by.groups else ""
        command = msgspec.structs.replace(
            command, by=by.name, role=role or next(iter(by.groups), "")
        )
        message = msgspec.structs.replace(message, command=encode_command(command))
    elif claim := command.rules.caller:
        command = msgspec.structs.replace(command, **{claim: by.name})
        message = msgspec.structs.replace(message, command=encode_command(command))
    return msgspec.structs.replace(message, who=by.signed(message.who), token=by.token), command


def _signed_by_job(
    message: Write, command: ClientCommand, by: Principal, job: JobScope
) -> tuple[Write, ClientCommand]:
    """The write of a job, for whom its run was submitted. It is refused once the attempt is superseded."""
    if message.attempt not in (0, job.attempt):
        raise AccessDenied("a job cannot write on behalf of another job")
    message = msgspec.structs.replace(message, attempt=job.attempt, token="")
    if command.rules.caller == "owner":
        command = msgspec.structs.replace(command, owner=by.name)
        message = msgspec.structs.replace(message, command=encode_command(command))
    return message, command


def _known(message: Write, command: SavePipeline, *, version: int) -> tuple[Write, SavePipeline]:
    """The write without what older masters cannot read and can do without: how numbers are typed."""
    known = known_to(command, version=version)
    if known is command:
        return message, command
    return msgspec.structs.replace(message, command=encode_command(known)), known


def need_sign_ins(sign_ins: SignIns | None) -> SignIns:
    """Raises `Conflict` in an open cluster."""
    if sign_ins is None:
        raise Conflict(
            "this cluster is insecure: authentication is disabled",
            hint="a cluster is secure when its first master listens on a non-loopback address or "
            "uses --tls",
            reason="not_safe",
        )
    return sign_ins


def _you_are(who: Principal, namespace: str) -> YouAre:
    return YouAre(
        name=who.name,
        how=who.how,
        rights=tuple(sorted(who.within(namespace or who.namespace).rights)),
        operates_cluster=OPERATE in who.rights,
        groups=who.groups,
        is_safe=who is not EVERYBODY,
        may=who.narrowed,
    )


def _when_settled(
    answer: Answer, *, otherwise: Callable[[], Awaitable[Message]]
) -> asyncio.Future[Message]:
    """The reply as a future, so that a write costs no task of its own.

    A write that was not taken because the leadership is on its way to another master goes there
    by `otherwise`: whoever hands over on purpose fails nobody.
    """
    reply: Promise[Message] = Promise(loop=answer.get_loop())

    def settle(done: Answer) -> None:
        if reply.done():
            return
        if done.cancelled():
            reply.cancel()
        elif (error := done.exception()) is None:
            reply.set_result(write_done(done.result()))
        elif isinstance(error, NotLeader):
            again = asyncio.ensure_future(otherwise())
            again.add_done_callback(lambda last: _copy(last, reply))
        else:
            reply.set_exception(error)

    answer.add_done_callback(settle)
    return reply


def _copy(source: asyncio.Future[Message], target: asyncio.Future[Message]) -> None:
    if target.done():
        if not source.cancelled():
            source.exception()  # whoever asked has gone
    elif source.cancelled():
        target.cancel()
    elif (error := source.exception()) is not None:
        target.set_exception(error)
    else:
        target.set_result(source.result())
