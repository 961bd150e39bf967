"""`AsyncClient`: the whole client by asyncio. Its parts are in one file per noun."""

from __future__ import annotations

from types import TracebackType

from titan.sdk.access import AccessApi
from titan.sdk.audit import AuditApi
from titan.sdk.backups import BackupsApi
from titan.sdk.budgets import BudgetsApi
from titan.sdk.calls import CallsApi
from titan.sdk.channels import ChannelsApi
from titan.sdk.locks import LocksApi
from titan.sdk.mutations import MutationsApi
from titan.sdk.namespaces import NamespacesApi
from titan.sdk.notes import NotesApi
from titan.sdk.pauses import PausesApi
from titan.sdk.reading import ReadingClient
from titan.sdk.secrets import SecretsApi
from titan.sdk.services import ServicesApi
from titan.sdk.sign_in import SignInApi
from titan.sdk.storage import StorageApi
from titan.sdk.store import StoreApi
from titan.sdk.teams import TeamsApi
from titan.sdk.triggers import TriggersApi


class AsyncClient(
    CallsApi,
    TriggersApi,
    ServicesApi,
    MutationsApi,
    StoreApi,
    LocksApi,
    ReadingClient,
    BudgetsApi,
    AuditApi,
    AccessApi,
    SecretsApi,
    SignInApi,
    ChannelsApi,
    BackupsApi,
    PausesApi,
    NotesApi,
    StorageApi,
    TeamsApi,
    NamespacesApi,
):
    """A client of a Titan cluster, for one event loop.

    `masters`: "host:port,host:port" or a list; else `TITAN_MASTERS`, else `TITAN_HOST` and
    `TITAN_PORT`, else 127.0.0.1:9090. Any one master is enough; it learns the others.
    `namespace`: where it works; else `TITAN_NAMESPACE`, in a job that of its run, else "default".
    Every call is repeated through failovers until `deadline_s` has passed, and takes effect once.
    Close it, or use it in an `async with` block.
    """

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await self.close()
