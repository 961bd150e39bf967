"""`client.cluster`: the masters, and the way to the settings of the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from titan.config import with_port
from titan.sdk.nouns import AsyncNoun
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
        AsyncClusterBackups,
        AsyncClusterCa,
        AsyncClusterRecoveryKey,
        AsyncClusterSso,
    )
    from titan.sdk.nouns.storage import AsyncClusterRetention, AsyncClusterStorage


class AsyncCluster(AsyncNoun):
    """The operations of `titan cluster`."""

    @property
    def backups(self) -> AsyncClusterBackups:
        """The operations of `titan cluster backups`."""
        from titan.sdk.nouns.cluster_settings import AsyncClusterBackups

        return AsyncClusterBackups(self._client)

    @property
    def ca(self) -> AsyncClusterCa:
        """The operations of `titan cluster ca`."""
        from titan.sdk.nouns.cluster_settings import AsyncClusterCa

        return AsyncClusterCa(self._client)

    @property
    def recovery_key(self) -> AsyncClusterRecoveryKey:
        """The operations of `titan cluster recovery-key`."""
        from titan.sdk.nouns.cluster_settings import AsyncClusterRecoveryKey

        return AsyncClusterRecoveryKey(self._client)

    @property
    def retention(self) -> AsyncClusterRetention:
        """The operations of `titan cluster retention`."""
        from titan.sdk.nouns.storage import AsyncClusterRetention

        return AsyncClusterRetention(self._client)

    @property
    def sso(self) -> AsyncClusterSso:
        """The operations of `titan cluster sso`."""
        from titan.sdk.nouns.cluster_settings import AsyncClusterSso

        return AsyncClusterSso(self._client)

    @property
    def storage(self) -> AsyncClusterStorage:
        """The operations of `titan cluster storage`."""
        from titan.sdk.nouns.storage import AsyncClusterStorage

        return AsyncClusterStorage(self._client)

    async def status(self) -> ClusterInfo:
        """Returns the masters and the current leader."""
        info = await self._client._ask(GetCluster(), ClusterInfo)
        self._client._transport.learn(info)
        return info

    async def add(self, address: str) -> None:
        """Adds a master that was started with `--join`. It counts once it has caught up."""
        address = with_port(address)
        await self._client._transport.call(AddMaster(address=address, who=self._client._who))

    async def remove(self, address: str) -> None:
        """Removes a master permanently. Its process exits."""
        address = with_port(address)
        await self._client._transport.call(RemoveMaster(address=address, who=self._client._who))

    async def transfer(self, address: str = "") -> str:
        """Transfers leadership, by default to the most up-to-date master. Returns its address."""
        order = TransferLeadership(address=address and with_port(address), who=self._client._who)
        return (await self._client._ask(order, LeaderNamed)).address
