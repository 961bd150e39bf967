"""The bases of commands and queries: who may give an order, and since which version masters can read it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Any, ClassVar, NamedTuple, TypeVar

import msgspec

from titan.api.rules import Can, Growth, Rules
from titan.limits import QUERY_ITEMS_MAX

_Item = TypeVar("_Item")
Few = Annotated[tuple[_Item, ...], msgspec.Meta(max_length=QUERY_ITEMS_MAX)]  # in a query


class Command(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="!"):
    """Base of every order."""

    rules: ClassVar[Rules]
    growth: ClassVar[Growth] = Growth.NEW
    client_may: ClassVar[bool] = False
    is_long: ClassVar[bool] = False  # it gets a log entry of its own, which is applied in slices
    weight: ClassVar[int] = 1  # applying it takes about as long as writing so many keys
    since: ClassVar[int] = 1  # the `VERSION` that brought it
    message_at: ClassVar[int | None] = None  # of a message in its result list, which is not hashed

    def essential_steps(self) -> int:
        """How many `Growth.NONE` commands it amounts to; 0 if it may add anything."""
        return int(self.growth is Growth.NONE)


class ClientCommand(Command, frozen=True, kw_only=True, omit_defaults=True):
    """Base of the orders that a client may give."""

    client_may: ClassVar[bool] = True


class Cursor(NamedTuple):
    """How a paged query continues after a row: the field to set, and its value for that row."""

    field: str
    of: Callable[[Any], str | int]


class Query(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="?"):
    """Base of every question."""

    permission: ClassVar[Can]
    cursor: ClassVar[Cursor | None] = None  # of a query that returns a page of a list
