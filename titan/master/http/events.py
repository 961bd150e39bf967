"""What happened, as facts with the index of the log that produced them: the newest that this master
remembers. They are hints (flow 5) and come from memory: after a restart the list begins anew."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, Final

import msgspec

from titan.api.rules import Can
from titan.errors import UserError
from titan.fsm.kernel.events import (
    AnyEvent,
    CallRepacked,
    JobReady,
    JobsReady,
    JobWithdrawn,
    SpansSent,
    TimerSet,
)
from titan.limits import FACTS_PAGE_MAX
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, Page, page_of

# These are for masters alone.
_INNER: Final = (CallRepacked, JobReady, JobsReady, JobWithdrawn, SpansSent, TimerSet)
_JOBS_NAMED_MAX: Final = 20
_DIGEST_CHARS: Final = 12
_ID_CHARS_MAX: Final = 40  # two numbers of the log


class Fact(msgspec.Struct, frozen=True):
    """An event. `id` is unique and increasing; `about` holds the event-specific fields."""

    id: str  # index-position
    index: int
    kind: str
    about: dict[str, Any]
    at_ms: int


class FactsQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Pagination, newest first: `before` is the cursor."""

    limit: int = 200
    before: str = ""
    consistent: bool = False


def _facts_at(api: Api, index: int, events: Sequence[AnyEvent], *, at_ms: int) -> Iterator[Fact]:
    """Yield an entry's facts, newest first. A page needs only a few of those of a large sync."""
    for position in reversed(range(len(events))):
        (event,) = api.feed.heard((events[position],), api.namespace)
        if event is not None and not isinstance(event, _INNER):
            yield Fact(f"{index}-{position}", index, *_told(event), at_ms)


def _told(event: AnyEvent) -> tuple[str, dict[str, Any]]:
    about: dict[str, Any] = msgspec.to_builtins(event)
    kind = str(about.pop("!"))
    jobs = about.get("jobs")
    if isinstance(jobs, list | tuple) and len(jobs) > _JOBS_NAMED_MAX:
        about["jobs"] = [*jobs[:_JOBS_NAMED_MAX], f"and {len(jobs) - _JOBS_NAMED_MAX} more"]
    return kind, about


def newest(
    api: Api, *, limit: int, after: int = -1, before: tuple[int, int] | None = None
) -> list[Fact]:
    """The newest facts of entries above `after` and older than the one at `before`, newest first."""
    found = (
        fact
        for index, at_ms, events in api.feed.newest_first()
        if index > after and (before is None or index <= before[0])
        for fact in _facts_at(
            api,
            index,
            events[: before[1]] if before and index == before[0] else events,
            at_ms=at_ms,
        )
    )
    return list(islice(found if api.is_for_admin else map(_with_short_digest, found), limit))


def _with_short_digest(fact: Fact) -> Fact:
    """All of a digest lets one read the file, which may be of a namespace to come."""
    if "digest" not in fact.about:
        return fact
    about = fact.about | {"digest": fact.about["digest"][:_DIGEST_CHARS]}
    return msgspec.structs.replace(fact, about=about)


async def list_facts(api: Api, call: Call) -> Page[Fact]:
    """Newest first."""
    query: FactsQuery = call.query
    limit = max(1, min(query.limit, FACTS_PAGE_MAX))
    items = newest(api, limit=limit, before=_place(query.before) if query.before else None)
    return page_of(items, limit=limit, cursor=lambda one: one.id)


def _place(fact: str) -> tuple[int, int]:
    index, _, position = fact.partition("-")
    if not (index.isdecimal() and position.isdecimal()) or len(fact) > _ID_CHARS_MAX:
        raise UserError(f"before: invalid event id {fact[:50]!r}")
    return int(index), int(position)


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/events", Can.VIEW, list_facts, "List events, newest first",
             Page[Fact], FactsQuery),
)  # fmt: skip
