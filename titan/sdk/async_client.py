"""`AsyncClient`: the whole client by asyncio. Its parts are in one file per noun."""

from __future__ import annotations

import functools
from types import TracebackType
from typing import TYPE_CHECKING

from titan.sdk.access import AccessApi
from titan.sdk.audit import AuditApi
from titan.sdk.backups import BackupsApi
from titan.sdk.budgets import BudgetsApi
from titan.sdk.channels import ChannelsApi
from titan.sdk.exec import ExecApi
from titan.sdk.locks import LocksApi
from titan.sdk.mutations import MutationsApi
from titan.sdk.namespaces import NamespacesApi
from titan.sdk.notes import NotesApi
from titan.sdk.nouns.attributes import AsyncNouns
from titan.sdk.reading import ReadingClient
from titan.sdk.repairs import RepairsApi
from titan.sdk.secrets import SecretsApi
from titan.sdk.services import ServicesApi
from titan.sdk.storage import StorageApi
from titan.sdk.store import StoreApi
from titan.sdk.task_queues import TaskQueuesApi
from titan.sdk.teams import TeamsApi
from titan.sdk.triggers import TriggersApi
from titan.sdk.usage import UsageApi
from titan.sdk.volumes import VolumesApi

if TYPE_CHECKING:
    from titan.sdk.sync_client import TitanClient


class AsyncClient(
    AsyncNouns,
    StorageApi,
    ExecApi,
    TriggersApi,
    ServicesApi,
    MutationsApi,
    RepairsApi,
    StoreApi,
    LocksApi,
    ReadingClient,
    BudgetsApi,
    AuditApi,
    AccessApi,
    SecretsApi,
    ChannelsApi,
    BackupsApi,
    TaskQueuesApi,
    NotesApi,
    TeamsApi,
    NamespacesApi,
    UsageApi,
    VolumesApi,
):
    """An asyncio client for a Titan cluster, bound to one event loop.

        async with AsyncClient() as client:
            print(await client.runs.list(limit=5))

    `masters`, `namespace`, `deadline`, `deadline_s` and `who` work as in `TitanClient`. Each call is
    retried across failovers until the `deadline` and takes effect once. Close the client when you are
    done, or use it in an `async with` block.
    """

    @functools.cached_property
    def _for_futures(self) -> TitanClient:
        """A future also has blocking methods, so it needs a client outside of this event loop.

        That client closes itself once this one and all its futures are gone.
        """
        from titan.sdk.sync_client import TitanClient

        own = self._transport
        return TitanClient(
            own._masters, deadline=own.deadline_s, who=self._who, namespace=own.namespace
        )

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await self.close()
