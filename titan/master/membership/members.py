"""Adding, removing and relieving masters on request, and handing out backups: the leader's side.

Owns the steps around a change; the rules of a change are consensus' own (`titan.consensus.changes`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import msgspec

from titan.api.cluster import NoteOrder
from titan.consensus.api import Raft, Unready
from titan.consensus.changes import would_lose_quorum
from titan.consensus.membership import REMOVED_REASON, removed
from titan.errors import (
    Conflict,
    ConnectionLost,
    NotLeader,
    StillVerifying,
    TimedOut,
    TitanError,
    Unavailable,
)
from titan.limits import CHUNK_BYTES
from titan.master.access.audit_notes import AuditNotes
from titan.master.peers.connections import Peers
from titan.wire.channel import Stream
from titan.wire.messages import (
    AddMaster,
    GetSnapshot,
    LackingFiles,
    LeaderNamed,
    MasterInfo,
    Ok,
    RemoveMaster,
    SnapshotTaken,
    TakeSnapshot,
    TransferLeadership,
    Welcome,
)

log = logging.getLogger(__name__)

CHANGE_TIMEOUT_S: Final = 5.0
TRANSFER_TIMEOUT_S: Final = 2.0
SNAPSHOT_TIMEOUT_S: Final = 120.0
JOIN_PERIOD_S: Final = 0.5
_PASSING: Final = ("has_a_cluster", "nobody_there")  # refusals that may come to nothing
NAMED_PATIENCE_S: Final = 2.0  # of a restarted master that was a member when it stopped


class Members:
    """What a leader does to the list of masters."""

    def __init__(
        self,
        raft: Raft,
        peers: Peers,
        *,
        notes: AuditNotes,
        address: str,
        cluster_id: Callable[[], str],
        state_index: Callable[[], int],
        lacking_files: Callable[[int], Awaitable[LackingFiles]],
    ) -> None:
        self.lacking_files = lacking_files  # of this master, once it has applied an index
        self._state_index = state_index  # unlike Raft's, it counts no changes of membership
        self._raft = raft
        self._peers = peers
        self._notes = notes
        self._address = address
        self._cluster_id = cluster_id

    async def add(self, message: AddMaster) -> Ok:
        """Let a master that was started with --join learn; it counts once it has caught up."""
        welcome = await self._greet(message.address, asks_itself=message.is_newcomer)
        status = self._raft.status
        members = (*status.voters, *status.learners)
        if message.address in members:
            if self._raft.member_id(message.address) == welcome.id:
                return Ok()  # asked twice, or by two
        elif not any(self._raft.member_id(each) == welcome.id for each in members):
            self._check_newcomer(welcome, message.address)
        await self._raft.add_member(
            message.address, member_id=welcome.id, timeout_s=CHANGE_TIMEOUT_S
        )
        self._notes.keep(NoteOrder(action="master.add", master=message.address), who=message.who)
        return Ok()

    async def _greet(self, address: str, *, asks_itself: bool) -> Welcome:
        """Whoever listens there. Raises `Conflict` when nobody does: asking again would not help.

        A newcomer that asks for itself is there, and asks again when it gets `Unavailable`.
        """
        try:
            return await self._peers.greet(address)
        except (ConnectionLost, TimedOut) as error:
            if asks_itself:
                raise Unavailable(
                    f"{address} cannot be reached from {self._address}: {error}",
                    hint="open that port, and check that the name resolves there",
                ) from None
            raise Conflict(
                f"cannot reach a master at {address}: {error}",
                reason="nobody_there",
                hint=f"start it first: titan master --listen {address} --data DIR --join {self._address}",
            ) from None

    def _check_newcomer(self, welcome: Welcome, address: str) -> None:
        if self._is_foreign(welcome, address):
            raise Conflict(
                f"the master at {address} already belongs to another cluster",
                reason="has_a_cluster",
                hint="start it with an empty data directory and --join",
            )
        if welcome.address not in ("", address):
            raise Conflict(
                f"the master at {address} advertises {welcome.address}; use that address",
                reason="other_name",
                hint=f"titan cluster add {welcome.address}",
            )

    def _is_foreign(self, welcome: Welcome, address: str) -> bool:
        """Whether a newcomer belongs to another cluster.

        One that a lost leader of this one was about to add knows it already, and still has to be added.
        """
        if welcome.cluster_id:
            return welcome.cluster_id != self._cluster_id()
        status = self._raft.status
        ours = {*status.voters, *status.learners, address}
        return any(master.address not in ours for master in welcome.masters)

    async def remove(self, message: RemoveMaster) -> Ok:
        """Take a master out for good. Raises `NotLeader` after handing over, if it is this one."""
        if message.address == self._address:
            if len(self._raft.status.voters) == 1:
                self._await_promotion(*self._raft.status.learners)
                raise Conflict(f"{self._address} is the only voter", reason="last_member")
            await self._check_the_rest()
            await self._check_files(self._address)
            raise NotLeader(leader=await self._raft.transfer(None, timeout_s=TRANSFER_TIMEOUT_S))
        await self._check_files(message.address)
        await self._raft.remove_member(message.address, timeout_s=CHANGE_TIMEOUT_S)
        # Nobody waits for the note: the removed master, which may be passing the answer on, ends at once.
        self._notes.keep(NoteOrder(action="master.remove", master=message.address), who=message.who)
        return Ok()

    async def _check_files(self, leaving: str) -> None:
        """The leaving master may have the only good copies, if the others are new or have lost files.

        Raises `Unavailable`, which clients retry. A master that is down has nothing left to give.
        """
        status = self._raft.status
        if leaving != self._address and leaving not in status.peers_up:
            return
        rest = [
            one
            for one in status.voters
            if one != leaving and one in (self._address, *status.peers_up)
        ]
        own, *others = await asyncio.gather(*map(self._lacking, (leaving, *rest)))
        lists = [one.starts for one in others if one is not None and not one.is_cut]
        only = frozenset.intersection(*lists) - (own or LackingFiles()).starts if lists else None
        if only is None or only:
            if any(one is not None and one.is_unfinished for one in (own, *others)):
                raise StillVerifying(
                    f"the masters are still verifying their files before {leaving} is removed",
                    hint="leave it running, and repeat this later",
                )
            count = f" ({len(only)} to go)" if only else ""
            raise Unavailable(
                f"{leaving} has files that the other masters are still copying{count}",
                hint="leave it running, and repeat this when they have finished; "
                "their logs name any file that they cannot read",
            )

    async def _lacking(self, address: str) -> LackingFiles | None:
        index = self._state_index()
        if address == self._address:
            return await self.lacking_files(index)
        return await self._peers.lacking_files(address, after=index)

    async def _check_the_rest(self) -> None:
        """Refuse this master's removal as the next leader would, before the leadership moves for it."""
        rest = [one for one in self._raft.status.voters if one != self._address]
        answers = await asyncio.gather(*map(self._peers.info, rest))
        up = self._raft.status.peers_up
        silent = [one.address for one in answers if not one.id or one.address not in up]
        if 2 * len(silent) >= len(rest):
            raise would_lose_quorum(self._address, silent=silent)

    async def transfer(self, message: TransferLeadership) -> LeaderNamed:
        """Hand the leadership over, to anybody or to one."""
        if message.address == self._address:
            return LeaderNamed(address=self._address)
        voters = self._raft.status.voters
        if message.address or len(voters) == 1:
            learners = self._raft.status.learners
            self._await_promotion(*(one for one in learners if message.address in ("", one)))
        if message.address and message.address not in voters:
            raise Conflict(
                f"{message.address} is not a voting member",
                reason="member_unknown",
                hint=f"the members are {', '.join(voters)}",
            )
        to = f"to {message.address or 'whoever has caught up most'}"
        note = NoteOrder(action="leader.transfer", master=self._address, detail=to)
        await self._notes.keep_first(note, who=message.who)
        return LeaderNamed(
            address=await self._raft.transfer(message.address or None, timeout_s=TRANSFER_TIMEOUT_S)
        )

    def _await_promotion(self, *learners: str) -> None:
        """Raises `Unavailable`, which clients retry, so a script can use a master at once."""
        for address in learners:
            reason = self._raft.status.unready.get(address, Unready.STARTING)
            if reason in (Unready.STARTING, Unready.BEHIND):
                raise Unavailable(f"{address} is not a voter yet: {reason.words}")

    async def take_snapshot(self, _message: TakeSnapshot) -> SnapshotTaken:
        """Take a snapshot here, now."""
        path: Path = await self._raft.backup(timeout_s=SNAPSHOT_TIMEOUT_S)
        return SnapshotTaken(name=path.name, size=path.stat().st_size)

    async def send_snapshot(self, _message: GetSnapshot, channel: Stream) -> SnapshotTaken:
        """Take a snapshot and send the file."""
        path: Path = await self._raft.backup(timeout_s=SNAPSHOT_TIMEOUT_S)
        size = 0
        with path.open("rb") as file:  # later generations do not take an open file away
            while chunk := await asyncio.to_thread(file.read, CHUNK_BYTES):
                size += len(chunk)
                await channel.send(chunk)
        return SnapshotTaken(name=path.name, size=size)

    def described(self, masters: list[MasterInfo]) -> tuple[MasterInfo, ...]:
        """With what each master is in the cluster. One that lives at a member's address and is not that
        member, because its disk was lost or swapped, takes part in nothing: the member is down."""
        status = self._raft.status
        found = []
        unready = {key: why for one in masters for key, why in one.unready.items()}
        for each in masters:
            member = self._raft.member_id(each.address)
            is_other = bool(each.id and member) and member != each.id
            one = msgspec.structs.replace(each, is_learner=each.address in status.learners)
            one = msgspec.structs.replace(one, unready={}, why_learner=unready.get(one.address, ""))
            if is_other:
                one = MasterInfo(
                    id=member, address=each.address, is_learner=one.is_learner, impostor=each.id
                )
            found.append(one)
        return tuple(found)


class Joining:
    """Asks the cluster to take this master in, until it is a member."""

    def __init__(self, raft: Raft, peers: Peers, *, address: str, masters: tuple[str, ...]) -> None:
        self._raft = raft
        self._peers = peers
        self._address = address
        self._masters = masters
        self._refusals: dict[str, str] = {}  # the last one of each master

    @property
    def is_over(self) -> bool:
        """Whether this master is a member, committed: what a lost leader only began is undone."""
        return self._raft.status.is_member

    @property
    def _is_named(self) -> bool:
        """Whether its own log lists it. Then the quorum may count on it, and it must not exit."""
        return self._address in (*self._raft.status.voters, *self._raft.status.learners)

    async def run(self) -> None:
        """Ask each of the masters in turn. Raises a refusal that no patience mends."""
        if self._is_named:
            await asyncio.sleep(NAMED_PATIENCE_S)  # its log names it: a leader will say what holds
        asked = AddMaster(address=self._address, who=asked_by(self._address), is_newcomer=True)
        while not self.is_over:
            for master in self._masters:
                try:
                    await self._peers.ask_as_client(master, asked)
                except Conflict as error:
                    if error.reason == REMOVED_REASON:
                        raise removed(self._address) from None
                    if error.reason not in _PASSING and not self._is_named:
                        raise
                    self._tell(master, error)
                except TitanError as error:
                    self._tell(master, error)
            await asyncio.sleep(JOIN_PERIOD_S)

    def _tell(self, master: str, error: TitanError) -> None:
        if self._refusals.get(master) != str(error):
            self._refusals[master] = str(error)
            hint = f" ({error.hint})" if error.hint else ""
            log.info("%s has not admitted this master yet: %s%s", master, error, hint)


def asked_by(newcomer: str) -> str:
    """Who a newcomer says that it is, for the audit log."""
    return f"master {newcomer}"


async def hand_over(raft: Raft, *, timeout_s: float) -> str:
    """Give the leadership away before leaving; "" when this master does not lead or nobody takes it."""
    if not raft.status.is_ready:
        return ""
    try:
        return await raft.transfer(None, timeout_s=timeout_s)
    except TitanError:
        return ""
