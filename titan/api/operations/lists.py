"""The filters that the verbs of lists share, and `get` for nouns that masters only list.

Each filter returns a test of a row, or None if it was not given. An invalid one raises `UserError`.
"""

from __future__ import annotations

__lazy_modules__ = ["difflib"]

import difflib
from collections.abc import Callable, Iterable, Sequence
from typing import Any, TypeAlias, TypeVar

from titan.api.operations.arguments import several
from titan.common.moments import Moment, timestamp_ms_of
from titan.errors import NotFound, UserError

T = TypeVar("T")
Keep: TypeAlias = Callable[[Any], bool] | None


def within(attribute: str, since: Moment | None, until: Moment | None) -> Keep:
    """Keep the rows whose time is from `since` until before `until`. One without a time is left out."""
    since_ms, until_ms = timestamp_ms_of(since, "since"), timestamp_ms_of(until, "until")
    if not (since_ms or until_ms):
        return None
    return lambda row: is_within(getattr(row, attribute), since_ms, until_ms)


def is_within(at_ms: int, since_ms: int, until_ms: int) -> bool:
    """Whether something happened from `since_ms` until before `until_ms`; 0 is no bound, or never."""
    return at_ms > 0 and since_ms <= at_ms and (not until_ms or at_ms < until_ms)


def equal(attribute: str, value: str) -> Keep:
    return (lambda row: getattr(row, attribute) == value) if value else None


def containing(search: str) -> Keep:
    """Keep the rows whose name contains this text, in any case."""
    part = search.casefold()
    return (lambda row: part in row.name.casefold()) if part else None


def in_state(state: str, states: Sequence[str]) -> Keep:
    """Keep the rows in this one of the `states`."""
    wanted = state.lower().replace(" ", "_").replace("-", "_")  # Tables show "in use".
    if wanted and wanted not in states:
        raise UserError(f"unknown state {state!r}", hint=f"use one of {', '.join(states)}")
    return (lambda row: _state_of(row) == wanted) if wanted else None


def _state_of(row: Any) -> str:
    if hasattr(row, "is_paused"):
        return "paused" if row.is_paused else "active"
    return str(row.state).lower()


def tagged(tags: Iterable[str]) -> Keep:
    """Keep the workers or pools that have all of these tags."""
    wanted = {tag.upper() for tag in several(tags)}
    return (lambda row: wanted <= {tag.upper() for tag in row.capabilities}) if wanted else None


def check_limit(limit: int | None) -> None:
    if limit is not None and limit < 0:
        raise UserError("limit must not be negative")


def matching(rows: Iterable[T], *keep: Keep, limit: int | None = None) -> list[T]:
    """Return the first rows that pass all filters."""
    check_limit(limit)
    for test in filter(None, keep):
        rows = filter(test, rows)
    return list(rows)[:limit]


def one_named(noun: str, rows: Sequence[T], name: str, keys: Sequence[str] = ("name",)) -> T:
    """Return the row that has this name in the first of its `keys` that matches.

    Raises `NotFound`, or `UserError` if several have the name.
    """
    for key in keys:
        found = [row for row in rows if name and getattr(row, key) == name]
        if len(found) > 1:  # A worker was started anew, and the lost ones are not meant.
            found = [row for row in found if getattr(row, "state", "") != "lost"] or found
        if len(found) > 1:
            ids = ", ".join(getattr(row, keys[0]) for row in found)
            raise UserError(f"{len(found)} {noun}s are named {name}", hint=f"use an ID: {ids}")
        if found:
            return found[0]
    near = like(name, filter(None, (getattr(row, keys[-1]) for row in rows)))
    raise NotFound(f"no {noun} {name}", hint=meant(near) or f"`titan {noun}s` lists them")


def like(text: str, known: Iterable[str]) -> list[str]:
    """The known names that are most like the text, the best one first."""
    by_fold = {name.casefold(): name for name in known}
    found = difflib.get_close_matches(text.casefold(), by_fold, n=3, cutoff=0.7)
    return [by_fold[name] for name in found]


def meant(names: Sequence[str]) -> str:
    """`did you mean …?`, or nothing."""
    return f"did you mean {' or '.join(names)}?" if names else ""
