"""The filters of lists, such as `limit` and `since`, and `get` for nouns that masters only list.

`LISTS` declares them once, for the commands (`titan/cli/verbs.py`) and the client's nouns
(`titan/sdk/nouns`). The client applies them to the rows that a master returns.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from titan.api.tables import TABLE_STATES
from titan.common.moments import Moment, timestamp_ms_of
from titan.errors import NotFound, UserError
from titan.sdk.names import like, meant

T = TypeVar("T")

_EVERY_ROW: Final = 1 << 30
_RUN_STATES: Final = ("pending", "running", "waiting", "completed", "failed", "cancelled")


class Rows(NamedTuple):
    """Which attribute of a row each filter reads; "" if the list lacks that filter."""

    time: str = ""
    states: tuple[str, ...] = ()
    pipeline: str = ""
    tags: str = ""
    search: str = ""
    names: tuple[str, ...] = ()  # what `get` looks a row up by, in this order
    is_oldest_first: bool = False  # then a limit keeps the end

    def filters(self) -> list[str]:
        """The names of the filters."""
        has = {"limit": True, "since": self.time, "until": self.time, "state": self.states,
               "pipeline": self.pipeline, "tags": self.tags, "search": self.search}  # fmt: skip
        return [name for name, is_there in has.items() if is_there]


LISTS: Final = {
    "jobs list": Rows(time="started_ms"),
    "gates list": Rows(time="opened_ms", pipeline="run_name"),
    "objects list": Rows(search="name"),
    "tasks list": Rows(search="name"),
    "notes list": Rows(time="at_ms"),
    "pipelines list": Rows(time="saved_ms", search="name"),
    "schedules list": Rows(states=("active", "paused"), pipeline="pipeline", search="name"),
    "triggers list": Rows(states=("active", "paused"), pipeline="pipeline", search="name"),
    "tables list": Rows(states=TABLE_STATES, pipeline="pipeline", search="name"),
    "services list": Rows(),
    "services history": Rows(time="created_ms"),
    "agents list": Rows(time="created_ms", states=_RUN_STATES),
    "budgets list": Rows(),
    "channels list": Rows(names=("name",)),
    "channels messages": Rows(time="at_ms"),
    "secrets list": Rows(time="set_ms", names=("name",)),
    "artifacts list": Rows(time="published_ms"),
    "store list": Rows(),
    "locks list": Rows(names=("name",)),
    "volumes list": Rows(
        states=(
            "available",
            "in_use",
            "snapshotting",
            "unavailable",
            "missing",
            "pending",
            "undecided",
        ),
        names=("name",),
    ),
    "volumes snapshots": Rows(time="created_ms", is_oldest_first=True),
    "workers list": Rows(
        states=("online", "cordoned", "draining", "restarting", "disconnected", "lost"),
        tags="capabilities",
        names=("id", "name"),
    ),
    "pools list": Rows(tags="capabilities", names=("name",)),
    "namespaces list": Rows(names=("name",)),
    "users list": Rows(time="added_ms", names=("name",)),
    "tokens list": Rows(names=("id", "about")),
}


def rows_needed(limit: int, *filters: object) -> int:
    """How many rows to ask a master for: the limit counts those that pass the filters."""
    return _EVERY_ROW if any(filters) else limit


def selected(
    path: str,
    rows: Sequence[T],
    *,
    limit: int | None = None,
    since: Moment | None = None,
    until: Moment | None = None,
    state: str = "",
    pipeline: str = "",
    tags: Iterable[str] = (),
    search: str = "",
) -> list[T]:
    """The rows of the list at `path` that pass the filters. Raises `UserError` for an invalid one."""
    how, found = LISTS[path], list(rows)
    since_ms, until_ms = timestamp_ms_of(since, "since"), timestamp_ms_of(until, "until")
    if since_ms or until_ms:
        found = [one for one in found if is_within(getattr(one, how.time), since_ms, until_ms)]
    if state:
        meant_state = state.lower().replace(" ", "_").replace("-", "_")  # tables show "in use"
        if meant_state not in how.states:
            raise UserError(f"unknown state {state!r}", hint=f"use one of {', '.join(how.states)}")
        found = [one for one in found if _state_of(one) == meant_state]
    if pipeline:
        found = [one for one in found if getattr(one, how.pipeline) == pipeline]
    if part := search.casefold():
        found = [row for row in found if part in getattr(row, how.search).casefold()]
    if wanted := {one.upper() for one in ([tags] if isinstance(tags, str) else tags)}:
        found = [one for one in found if wanted <= {tag.upper() for tag in getattr(one, how.tags)}]
    if limit is not None and limit < 0:
        raise UserError("limit must not be negative")
    return found[-limit:] if limit and how.is_oldest_first else found[:limit]


def is_within(at_ms: int, since_ms: int, until_ms: int) -> bool:
    """Whether something happened from `since_ms` until before `until_ms`; 0 is no bound, or never."""
    return at_ms > 0 and since_ms <= at_ms and (not until_ms or at_ms < until_ms)


def _state_of(row: Any) -> str:
    if hasattr(row, "is_paused"):
        return "paused" if row.is_paused else "active"
    return str(row.state).lower()


def one_named(path: str, rows: Sequence[T], name: str) -> T:
    """The row with this ID or name. Raises `NotFound`, or `UserError` if several have the name."""
    noun, keys = path.split(maxsplit=1)[0], LISTS[path].names
    for key in keys:
        found = [one for one in rows if name and getattr(one, key) == name]
        if len(found) > 1:  # a worker that was started anew: the lost ones are not meant
            found = [one for one in found if getattr(one, "state", "") != "lost"] or found
        if len(found) > 1:
            ids = ", ".join(getattr(one, keys[0]) for one in found)
            raise UserError(f"{len(found)} {noun} are named {name}", hint=f"use an ID: {ids}")
        if found:
            return found[0]
    near = like(name, filter(None, (getattr(one, keys[-1]) for one in rows)))
    raise NotFound(f"no {noun[:-1]} {name}", hint=meant(near) or f"`titan {noun}` lists them")
