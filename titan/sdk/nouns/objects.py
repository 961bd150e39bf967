"""`client.objects`: the keyed objects of a namespace."""

from __future__ import annotations

import builtins

from titan.api.keyed_objects import CloseObject, ListObjects, ObjectView
from titan.sdk.listing import selected
from titan.sdk.nouns import M, Noun, verb


class Objects(Noun[M]):
    """The operations of `titan objects`."""

    @verb
    async def list(
        self, *, limit: int | None = None, search: str = ""
    ) -> builtins.list[ObjectView]:
        """Returns the objects by name, each with its worker, its last call and the size of its state."""
        found = await self._session.read_all(ListObjects(search=search), ObjectView, limit=limit)
        return selected("objects list", found, limit=limit, search=search)

    @verb
    async def close(self, name: str) -> None:
        """Deletes the state of the object `CLASS/KEY` and ends its process. Raises `NotFound`.

        It does not wait for calls, and does not run the class's own `close`. The next call makes a new
        object.
        """
        await self._session.write(CloseObject(name=name))
