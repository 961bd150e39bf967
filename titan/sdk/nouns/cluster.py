"""`client.cluster`: the masters, and the way to the settings of the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from titan.api.operations.verbs import M, verb
from titan.config import with_port
from titan.sdk.nouns import Noun, Part
from titan.wire.messages import (
    AddMaster,
    ClusterInfo,
    GetCluster,
    LeaderNamed,
    RemoveMaster,
    TransferLeadership,
)

if TYPE_CHECKING:
    from titan.sdk.nouns.cluster_settings import (
        ClusterBackups,
        ClusterCa,
        ClusterRecoveryKey,
        ClusterSso,
    )
    from titan.sdk.nouns.storage import ClusterRetention, ClusterStorage


class Cluster(Noun[M]):
    """The operations of `titan cluster`."""

    backups: Part[ClusterBackups[M]] = Part("sdk.nouns.cluster_settings", "ClusterBackups")
    ca: Part[ClusterCa[M]] = Part("sdk.nouns.cluster_settings", "ClusterCa")
    recovery_key: Part[ClusterRecoveryKey[M]] = Part(
        "sdk.nouns.cluster_settings", "ClusterRecoveryKey"
    )
    retention: Part[ClusterRetention[M]] = Part("sdk.nouns.storage", "ClusterRetention")
    sso: Part[ClusterSso[M]] = Part("sdk.nouns.cluster_settings", "ClusterSso")
    storage: Part[ClusterStorage[M]] = Part("sdk.nouns.storage", "ClusterStorage")

    @verb
    async def status(self) -> ClusterInfo:
        """Returns the masters and the current leader."""
        info = await self._session.ask(GetCluster(), ClusterInfo)
        self._session.transport.learn(info)
        return info

    @verb
    async def add(self, address: str) -> None:
        """Adds a master that was started with `--join`. It counts once it has caught up."""
        address = with_port(address)
        await self._session.transport.call(AddMaster(address=address, who=self._session.who))

    @verb
    async def remove(self, address: str) -> None:
        """Removes a master permanently. Its process exits."""
        address = with_port(address)
        await self._session.transport.call(RemoveMaster(address=address, who=self._session.who))

    @verb
    async def transfer(self, address: str = "") -> str:
        """Transfers leadership, by default to the most up-to-date master. Returns its address."""
        order = TransferLeadership(address=address and with_port(address), who=self._session.who)
        return (await self._session.ask(order, LeaderNamed)).address
