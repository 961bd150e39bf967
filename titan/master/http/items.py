"""The items that a generator task has sent so far, over HTTP. Masters never unpickle or run them."""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec

from titan.api.calls import GetStream, StreamView
from titan.api.rules import Can
from titan.ids import AttemptId
from titan.limits import LIST_PAGE_MAX
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint


class ItemsQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`start` is the first batch to return."""

    start: int = 0
    consistent: bool = False


class ItemsView(msgspec.Struct, frozen=True, kw_only=True):
    """A page of the items that `attempt` has sent in `batches` batches. Continue at `next`, or at 0 if
    `attempt` has changed. A completed job has none: its output is the list of all items.

    Each item is a JSON text, or null if it is not JSON. One null also stands for a whole batch that is
    stored as a blob.
    """

    attempt: AttemptId
    batches: int
    next: int
    over: bool
    items: list[str | None]


async def list_items(api: Api, call: Call) -> ItemsView:
    """One page."""
    run, job = call.job
    start = max(0, call.query.start)
    view: StreamView = api.read(GetStream(run=run, job=job, start=start))
    return await asyncio.to_thread(page_of_items, view, start=start)


def page_of_items(view: StreamView, *, start: int) -> ItemsView:
    """Whole batches, until the page is full."""
    items: list[str | None] = []
    for batch in view.batches:
        if len(items) >= LIST_PAGE_MAX:
            break
        start += 1
        try:
            items += map(_as_json, msgspec.msgpack.decode(batch.data, type=list[bytes]))
        except msgspec.DecodeError:
            items.append(None)
    return ItemsView(
        attempt=view.attempt, batches=view.count, next=start, over=view.over, items=items
    )


def _as_json(data: bytes) -> str | None:
    try:
        return data.decode() or "null"  # other values begin with a byte that UTF-8 does not have
    except UnicodeDecodeError:
        return None


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/runs/{run}/jobs/{job}/items", Can.VIEW, list_items,
             "List the items that a generator task has sent", ItemsView, ItemsQuery),
)  # fmt: skip
