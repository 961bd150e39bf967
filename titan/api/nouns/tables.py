"""`client.tables`: what jobs produce, date by date."""

from __future__ import annotations

import builtins
from typing import Final

from titan.api.operations.arguments import date_of
from titan.api.operations.declarations import Change, Changed, Lookup, PlannedChange
from titan.api.operations.lists import containing, equal, in_state, matching
from titan.api.operations.verbs import M, Noun
from titan.api.rules import Can
from titan.api.tables import TABLE_STATES, GetTable, ListTables, TableDetail, TablePage, TableView
from titan.api.triggers import ShareTable
from titan.spec.dates import Day

_SHARE: Final = "/tables/{name}/shares/{reader}"


class Shares(Changed, frozen=True):
    """The namespaces that the table is now shared with."""

    shared_with: list[str]


class Tables(Noun[M]):
    """The operations of `titan tables`."""

    @Lookup()
    async def list(
        self, *, pipeline: str = "", limit: int | None = None, state: str = "", search: str = ""
    ) -> builtins.list[TableView]:
        """List the namespace's tables and those that others share with it, sorted by name.

        - `state`: only in this state: fresh, updating, outdated, failed, behind or undated.
        """
        filters = in_state(state, TABLE_STATES), equal("pipeline", pipeline), containing(search)
        found: list[TableView] = []
        page = TablePage([])
        while page.next or not found:
            query = ListTables(after=page.next, pipeline=pipeline, search=search)
            page = await self._session.read(query, TablePage)
            if not page.tables:
                break
            found += page.tables
        found.sort(key=lambda table: table.name)
        return matching(found, *filters, limit=limit)

    @Lookup("GET /tables/{name}", flags={"date": "--date DATE"})
    async def get(self, name: str, *, date: Day | None = None) -> TableDetail:
        """Show a table with the state of each date, and its lineage.

        `name` is NAMESPACE/TABLE for a table that another namespace shares.

        - `date`: add the runs of this date, their code and inputs, and the dependents.

        Raises `NotFound`.
        """
        return await self._session.read(GetTable(name=name, date=date_of(date)), TableDetail)

    @Change(
        f"PUT {_SHARE}",
        Can.SAVE_PIPELINES,
        fields={"with_": "reader"},
        flags={"with_": "--with NAMESPACE"},
        answer=Shares,
    )
    async def share(self, name: str, *, with_: str) -> builtins.list[str]:
        """Let another namespace wait for a table.

        Its pipelines name it as {table: NAMESPACE/TABLE}, and learn only its states and dates.

        - `with_`: the namespace whose pipelines read the table.

        Returns the namespaces that it is now shared with. Raises `NotFound`.
        """
        return list(await self._write(ShareTable(name=name, reader=with_)))

    @PlannedChange(
        f"DELETE {_SHARE}",
        Can.SAVE_PIPELINES,
        fields={"with_": "reader"},
        flags={"with_": "--with NAMESPACE"},
        answer=Shares,
    )
    async def unshare(self, name: str, *, with_: str) -> builtins.list[str]:
        """Stop sharing a table with a namespace.

        Its runs wait until you share the table again, and then catch up.

        - `with_`: the namespace whose pipelines read the table.

        Returns the namespaces that it is still shared with.
        """
        return list(await self._write(ShareTable(name=name, reader=with_, is_shared=False)))
