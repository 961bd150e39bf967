"""`client.pipelines`: reading and deleting saved pipelines. The SDK saves and runs them."""

from __future__ import annotations

import builtins

from titan.api.operations.declarations import Lookup, PlannedChange
from titan.api.operations.lists import within
from titan.api.operations.verbs import M, Noun
from titan.api.pipelines import DeletePipeline, GetPipeline, ListPipelines, PipelineView
from titan.api.rules import Can
from titan.common.moments import Moment
from titan.errors import UserError
from titan.limits import LIST_PAGE_MAX


class Pipelines(Noun[M]):
    """The operations of `titan pipelines`."""

    @Lookup("GET /pipelines", page=LIST_PAGE_MAX)
    async def list(
        self,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        search: str = "",
    ) -> builtins.list[PipelineView]:
        """List the latest version of every saved pipeline, sorted by name."""
        period = within("saved_ms", since, until)
        return await self._session.select(
            ListPipelines(search=search), PipelineView, period, limit=limit
        )

    @Lookup("GET /pipelines/{name}", flags={"version": "--version N"})
    async def get(self, name: str, version: int | None = None) -> PipelineView:
        """Show a saved pipeline with its jobs.

        - `version`: this version instead of the latest.

        Raises `NotFound`.
        """
        return await self._session.read(GetPipeline(name=name, version=version or 0), PipelineView)

    @PlannedChange(permission=Can.SAVE_PIPELINES, flags={"version": "--version N"})
    async def delete(self, name: str, version: int | None = None) -> int:
        """Delete a saved pipeline with all its versions.

        Its runs continue.

        - `version`: delete only this version.

        Returns the number of versions deleted.
        """
        if version is not None and version < 1:
            raise UserError("versions start at 1", hint="omit the version to delete all of them")
        return int(await self._write(DeletePipeline(name=name, version=version or 0)))
