"""`client.tables`: what jobs produce, date by date."""

from __future__ import annotations

import builtins

from titan.api.tables import (
    Dependent,
    GetTable,
    ListDependents,
    ListTables,
    TableDetail,
    TablePage,
    TableView,
)
from titan.api.triggers import ShareTable
from titan.sdk.caller import date_of
from titan.sdk.listing import selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.dates import Day


class Tables(Noun[M]):
    """The operations of `titan tables`."""

    @verb
    async def list(
        self, *, pipeline: str = "", limit: int | None = None, state: str = "", search: str = ""
    ) -> builtins.list[TableView]:
        """Returns the namespace's tables and those that others share with it, sorted by name."""
        found: list[TableView] = []
        page = TablePage([])
        while page.next or not found:
            query = ListTables(after=page.next, pipeline=pipeline, search=search)
            page = await self._session.read(query, TablePage)
            if not page.tables:
                break
            found += page.tables
        found.sort(key=lambda table: table.name)
        return selected(
            "tables list", found, limit=limit, state=state, pipeline=pipeline, search=search
        )

    @verb
    async def get(self, name: str, *, date: Day | None = None) -> TableDetail:
        """Returns a table with the state of each date. Raises `NotFound`.

        With `date`, it also has the runs of that date, their code and inputs, and the dependents.
        """
        return await self._session.read(GetTable(name=name, date=date_of(date)), TableDetail)

    @verb
    async def share(self, name: str, *, with_: str) -> builtins.list[str]:
        """Lets the pipelines of another namespace wait for a table. They learn only states and dates.

        Returns the namespaces that it is now shared with. Raises `NotFound`.
        """
        return list(await self._session.write(ShareTable(name=name, reader=with_)))

    @verb
    async def unshare(self, name: str, *, with_: str) -> builtins.list[str]:
        """Ends `share`. That namespace's runs wait until the table is shared again."""
        return list(await self._session.write(ShareTable(name=name, reader=with_, is_shared=False)))

    async def _dependents(self, pipeline: str, dates: tuple[str, ...]) -> builtins.list[Dependent]:
        query = ListDependents(pipeline=pipeline, dates=dates)
        return await self._session.read(query, list[Dependent])
