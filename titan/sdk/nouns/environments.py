"""`client.environments`: the environments that workers have cached."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from titan.api.environments import EnvironmentList
from titan.errors import NotFound
from titan.sdk.caller import several
from titan.sdk.nouns import M, Noun, verb
from titan.wire.messages import AskEnvironments, EnvironmentsSeen


class Environments(Noun[M]):
    """The operations of `titan environments`."""

    @verb
    async def list(self, *, worker: str = "", limit: int | None = None) -> EnvironmentList:
        """Returns the environments cached on all connected workers, or on one by its id or name."""
        found = await self._ask(AskEnvironments(worker=worker))
        return msgspec.structs.replace(found, environments=found.environments[:limit])

    @verb
    async def delete(self, ids: str | Iterable[str] | None, *, worker: str = "") -> EnvironmentList:
        """Removes environments by id or id prefix, or all with None. Returns those removed.

        Running jobs keep theirs until they finish. The next job that needs one rebuilds it. Raises
        `NotFound`, after removing the others, for an id that no worker has.
        """
        wanted = None if ids is None else several(ids)
        found = await self._remove(wanted, worker=worker)
        for given in () if found.omitted else wanted or ():
            if not any(one.id.startswith(given) for one in found.environments):
                raise NotFound(f"no worker has an environment {given}")
        return found

    async def _remove(self, ids: tuple[str, ...] | None, *, worker: str) -> EnvironmentList:
        if ids == ():
            return EnvironmentList(environments=())
        who = self._session.who
        return await self._ask(AskEnvironments(remove=ids or ("",), worker=worker, who=who))

    async def _ask(self, message: AskEnvironments) -> EnvironmentList:
        answer = await self._session.ask(message, EnvironmentsSeen)
        return msgspec.msgpack.decode(answer.found, type=EnvironmentList)
