"""Tables over HTTP."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.rules import Can
from titan.api.tables import ListTables, TablePage, TableView
from titan.limits import LIST_PAGE_MAX
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, Page


class TablesQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`pipeline` filters tables by their producer; `after` is the cursor."""

    limit: int = LIST_PAGE_MAX
    after: str = ""
    search: str = ""
    pipeline: str = ""
    consistent: bool = False


async def list_tables(api: Api, call: Call) -> Page[TableView]:
    """By producer. A page may end before its `limit`."""
    query: TablesQuery = call.query
    page: TablePage = api.read(
        ListTables(
            limit=query.limit, after=query.after, search=query.search, pipeline=query.pipeline
        )
    )
    return Page(page.tables, page.next or None)


ENDPOINTS: Final[tuple[Endpoint, ...]] = (
    Endpoint("GET", "/api/v1/tables", Can.VIEW, list_tables, "List tables", Page[TableView], TablesQuery),
)  # fmt: skip
