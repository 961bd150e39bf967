"""`client.objects`: the keyed objects of a namespace."""

from __future__ import annotations

import builtins

from titan.api.keyed_objects import CloseObject, ListObjects, ObjectView
from titan.api.operations.declarations import Lookup, PlannedChange
from titan.api.operations.verbs import M, Noun
from titan.api.rules import Can
from titan.limits import LIST_PAGE_MAX


class Objects(Noun[M]):
    """The operations of `titan objects`."""

    @Lookup("GET /objects", page=LIST_PAGE_MAX)
    async def list(
        self, *, limit: int | None = None, search: str = ""
    ) -> builtins.list[ObjectView]:
        """List objects with their worker, last call and size of state."""
        return await self._session.select(ListObjects(search=search), ObjectView, limit=limit)

    @PlannedChange("DELETE /objects/{name}", Can.MANAGE_VOLUMES, confirms=True)
    async def close(self, name: str) -> None:
        """Delete the state of an object, and end its process.

        `name` is CLASS/KEY. This does not wait for calls, and does not run the class's own `close`. The
        next call makes a new object. Its volumes stay.

        Raises `NotFound`.
        """
        await self._write(CloseObject(name=name))
