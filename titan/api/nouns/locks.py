"""`client.locks`: listing locks. Holding one is in `titan/sdk/nouns/locks.py`."""

from __future__ import annotations

import builtins

from titan.api.coordination import ListLocks, LockView
from titan.api.operations.declarations import Lookup
from titan.api.operations.lists import one_named
from titan.api.operations.verbs import M, Noun
from titan.limits import LIST_PAGE_MAX


class Locks(Noun[M]):
    """The operations of `titan locks`."""

    @Lookup("GET /locks", page=LIST_PAGE_MAX)
    async def list(self, prefix: str = "", *, limit: int | None = None) -> builtins.list[LockView]:
        """List the held locks with their holders, fencing tokens and waiters.

        With `prefix`, it lists only the names that begin with that.
        """
        return await self._session.select(ListLocks(prefix=prefix), LockView, limit=limit)

    @Lookup()
    async def get(self, name: str) -> LockView:
        """Show one lock, given its name.

        Raises `NotFound`.
        """
        return one_named("lock", await self._session.read_all(ListLocks(), LockView), name)
