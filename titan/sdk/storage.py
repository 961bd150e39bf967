"""Storage usage and budgets, as a client sees them."""

from __future__ import annotations

import msgspec

from titan.api.storage import PruneRuns, StorageView, budget_command
from titan.sdk.transport.session import ClientCore
from titan.wire.messages import GetStorage, ReadDone


class StorageApi(ClientCore):
    """The memory and disk of the masters."""

    async def storage_usage(self) -> list[StorageView]:
        """Returns the usage and budgets of the cluster, named `*`, and of the client's namespace. In the
        default namespace it returns every namespace."""
        found = await self._ask(GetStorage(is_fresh=True), ReadDone)
        return msgspec.msgpack.decode(found.value, type=list[StorageView])

    async def set_storage_budget(
        self,
        name: str = "*",
        *,
        memory: int | str | None = None,
        disk: int | str | None = None,
    ) -> None:
        """Sets the budgets of the namespace `name`, or of the cluster. Each is a number of bytes, a size
        such as `"2GiB"`, or `"default"`; None leaves it unchanged. Raises `UserError`."""
        await self._write(budget_command(name, memory=memory, disk=disk))

    async def prune_runs(self, *, older_than_s: float) -> int:
        """Deletes the namespace's runs that finished at least `older_than_s` seconds ago, with their logs
        and artifacts. Returns how many."""
        total = 0
        while deleted := await self._write(PruneRuns(older_than_ms=round(older_than_s * 1000))):
            total += deleted
        return total
