"""`client.environments`: the environments that workers have cached."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from titan.api.environments import EnvironmentList
from titan.api.operations.arguments import several
from titan.api.operations.declarations import Lookup
from titan.api.operations.verbs import M, Noun, verb
from titan.api.rules import Can
from titan.errors import NotFound
from titan.wire.messages import AskEnvironments, EnvironmentsSeen


class Environments(Noun[M]):
    """The operations of `titan environments`."""

    @Lookup("GET /environments", Can.OPERATE, role_in="default")
    async def list(self, *, worker: str = "", limit: int | None = None) -> EnvironmentList:
        """List the environments on the connected workers, including those being built.

        - `worker`: only on this worker, given its ID or name.
        """
        found = await self._ask(AskEnvironments(worker=worker))
        return replace(found, environments=found.environments[:limit])

    @verb
    async def delete(self, ids: str | Iterable[str] | None, *, worker: str = "") -> EnvironmentList:
        """Remove environments by ID or the start of one, or all with None.

        Running jobs keep theirs until they finish. The next job that needs one rebuilds it.

        Returns those removed. Raises `NotFound`, after removing the others, for an ID that no worker has.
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
