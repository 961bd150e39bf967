"""What every table of `State` declares: how snapshots store it and which namespaces see its rows."""

from __future__ import annotations

import typing
from typing import Any, Final, NamedTuple

import msgspec

ROWS: Final = "rows"  # a snapshot section of the same name, written in blocks of small rows
CUSTOM: Final = "custom"  # `snapshot/freeze.py` splits it into blocks in its own way
DERIVED: Final = "derived"  # not stored: `snapshot/indexes.py` rebuilds it

BY_NAME: Final = "name"  # keys are qualified names
BY_RUN: Final = "run"  # keys are run ids
BY_ROW: Final = "row"  # a predicate in `namespaces/reading.py` decides
SHARED: Final = "shared"  # every namespace sees all rows
HIDDEN: Final = "hidden"  # only masters read it


class Table(NamedTuple):
    """Write `name: Annotated[dict[K, V], Table(ROWS, BY_NAME)] = {}`."""

    section: str
    visibility: str
    qualified: tuple[str, ...] = ()  # with `BY_NAME`: the row's fields that are qualified too
    type: Any = None  # of the field; set by `tables_of`


def tables_of(state: msgspec.Struct) -> dict[str, Table]:
    """Return the declaration of each dict or list field. Fails if a field has none."""
    tables = {}
    for name, hint in typing.get_type_hints(type(state), include_extras=True).items():
        if isinstance(getattr(state, name), dict | list):
            kind, *_, table = typing.get_args(hint)
            assert isinstance(table, Table), f"State.{name} needs a Table(section, visibility)"
            tables[name] = table._replace(type=kind)
    return tables
