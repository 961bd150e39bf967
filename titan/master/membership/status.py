"""What a master says of itself and of the others: `titan cluster status` and `titan doctor`."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from titan import __version__
from titan.api import commands
from titan.api.upgrades import hold_of
from titan.master.access.gateway import Caller, Reply
from titan.master.blobs.health import FileHealth
from titan.master.leader.elections import CurrentLeadership
from titan.master.membership.local import LocalMember
from titan.master.membership.members import Members
from titan.master.peers import original
from titan.master.process.config import MasterConfig
from titan.master.process.public_url import PublicUrl
from titan.master.state.replica import Replica
from titan.master.storage.monitor import StorageMonitor
from titan.master.traces.exporter import Traces
from titan.wire.floor import FLOOR
from titan.wire.messages import (
    ClusterInfo,
    GetCluster,
    MasterInfo,
    OwnTrouble,
)
from titan.wire.own_troubles import OwnTroubles, Validity

if TYPE_CHECKING:
    from titan.security.credentials import Credentials


def data_path(config: MasterConfig) -> bytes:
    """Return the path at which a worker that shares the master's files finds its data."""
    return os.fsencode(config.data_dir.resolve())


@dataclass(eq=False)
class MasterStatus:
    """`is_real`: false in a simulation, which has no machine to look at."""

    config: MasterConfig
    replica: Replica
    member: LocalMember
    members: Members
    leadership: CurrentLeadership
    storage: StorageMonitor
    traces: Traces
    credentials: Credentials | None
    now_ms: Callable[[], int]
    is_real: bool
    files: FileHealth

    def __post_init__(self) -> None:
        self.http_address = self.config.http  # with the real port once it is bound
        self._troubles = OwnTroubles(self.config.data_dir, certificates=self._certificates)
        is_secure = self.is_real and self.credentials is not None and not self.config.is_lenient
        self._data_path = data_path(self.config) if is_secure else b""

    def serve(self, message: GetCluster, caller: Caller) -> Reply:
        """Another master hears of this one alone, a client of all."""
        if caller.forwarded and message.files_at:
            return self.members.lacking_files(message.files_at)
        if caller.forwarded:
            return self.for_masters()
        return self._with_original() if message.finds_original else self._cluster()

    async def _with_original(self) -> ClusterInfo:
        info, state = await self._cluster(), self.replica.state
        living = await original.serving(state, own=self.member.masters())
        detached = tuple(name for name, pool in state.pools.items() if pool.is_detached)
        address = living.address if living else ""
        if state.restored and state.restored.is_drill:
            info = msgspec.structs.replace(info, is_drill=True)
            if not living and detached:
                address = ", ".join(state.restored.masters)  # its silence may be an outage
        if not address:
            return info
        return msgspec.structs.replace(info, original=address, detached_pools=detached)

    async def _cluster(self) -> ClusterInfo:
        status = self.member.raft.status
        infos = await self.member.peers.infos()
        others = [msgspec.structs.replace(one, data_path=b"") for one in infos]
        return ClusterInfo(
            cluster_id=self.replica.state.cluster_id,
            leader=status.leader,
            masters=self.members.described([self._own_info(), *others]),
        )

    def version(self) -> int:
        """The version that this master lets the cluster go to."""
        if self.holds_version():
            return max(self.replica.state.version, FLOOR.version)
        return commands.VERSION

    def holds_version(self) -> bool:
        """Whether --hold-version or `titan cluster upgrade` keeps the cluster at its version."""
        state = self.replica.state
        return self.config.holds_version or hold_of(state.version) in state.trust.barred

    def dashboard(self) -> str:
        """Return the URL at which people reach this master's dashboard, or "" if it serves none."""
        return str(PublicUrl.parse(self.config.public_url)) or self.own_url()

    def own_url(self) -> str:
        """Return the URL of this master's dashboard without a proxy, or "" if it serves none."""
        is_open = self.credentials is None or self.config.is_lenient
        return self.http_address and f"{'http' if is_open else 'https'}://{self.http_address}/"

    def for_masters(self) -> MasterInfo:
        """Return this master's status with what only other masters hear."""
        return msgspec.structs.replace(self._own_info(), data_path=self._data_path)

    def _own_info(self) -> MasterInfo:
        status, round_trips_s = self.member.raft.status, self.member.transport.round_trips_s()
        return MasterInfo(
            id=self.member.identity.member_id,
            address=self.config.listen,
            http=self.http_address,
            dashboard=self.dashboard(),
            role=str(status.role),
            troubles=self.troubles(),
            unready={address: reason.words for address, reason in status.unready.items()},
            term=status.term,
            applied_index=status.applied_index,
            version=self.version(),
            now_ms=self.now_ms(),
            cluster_version=self.replica.state.version,
            holds_version=self.holds_version(),
            release=__version__,
            supports=commands.VERSION,
            has_hold_option=self.config.holds_version,
            memory_bytes=self.storage.memory_bytes,
            untraced=self.traces.problem,
            service_errors=self.leadership.service_errors(),
            round_trips_ms={peer: math.ceil(one * 1000) for peer, one in round_trips_s.items()},
            rtt_budget_ms=status.rtt_budget_ms,
        )

    def troubles(self) -> tuple[OwnTrouble, ...]:
        """A full disk, bad files, or certificates that expire soon."""
        of_machine = self._troubles.look() if self.is_real else ()
        return (*of_machine, *self.files.troubles(self.config.listen))

    def _certificates(self) -> Iterator[tuple[str, Validity]]:
        if self.credentials is not None and self.credentials.exist:
            whose = f"of master {self.config.listen}"
            yield from self.credentials.validities(whose)
