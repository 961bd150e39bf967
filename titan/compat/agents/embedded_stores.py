"""Databases that look like clients, but keep their data in this process."""

from __future__ import annotations

import contextlib
import hashlib
import json
import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from titan.compat.steps import adapters
from titan.limits import OUTSIDE_ITEMS_MAX

_DEPTH: Final = 3  # a memory has a vector store, which has a client, which has a backend
_ROWS_MAX: Final = 1_000_000  # that are hashed; the others are counted


def stored_in(value: Any) -> bytes | None:
    """A digest of those in the object or its attributes. None if there are none."""
    if sys.modules.keys().isdisjoint(("chromadb", "qdrant_client", "duckdb")):
        return None
    level = [value]
    for _ in range(_DEPTH + 1):
        for one in level:
            kind = type(one)
            with contextlib.suppress(Exception):  # another object, a closed one, or another version
                read = _READERS[kind.__module__.partition(".")[0].lstrip("_"), kind.__name__]
                text = json.dumps(read(one), sort_keys=True, default=repr)
                return hashlib.sha256(text.encode()).digest()
        holders = (one for one in level if not (callable(one) or isinstance(one, ModuleType)))
        level = [it for one in holders for it in list(getattr(one, "__dict__", {}).values())]
        del level[OUTSIDE_ITEMS_MAX:]
    return None


def stored_in_module(module: ModuleType) -> bytes | None:
    """DuckDB's own functions use a default connection."""
    connection = module.default_connection if module.__name__ == "duckdb" else None
    return connection and stored_in(connection() if callable(connection) else connection)


def _is_lost(folder: str | None) -> bool:
    """An open store would not see the files that a replay restores under it."""
    return not folder or adapters.labelled(path := str(Path(folder).resolve())) != path


def _of_chroma(backend: Any) -> object:
    settings = backend.get_settings()
    if not _is_lost(settings.persist_directory if settings.is_persistent else None):
        return ()
    return [
        (one.name, count, backend._get(one.id, limit=OUTSIDE_ITEMS_MAX))
        for one in sorted(backend.list_collections(), key=lambda it: it.name)
        if (count := backend._count(one.id))
    ]


def _of_qdrant(backend: Any) -> object:
    if not _is_lost(backend.location if backend.persistent else None):
        return ()
    return [
        (name, len(one.ids), one.deleted.tobytes(), one.payload[:OUTSIDE_ITEMS_MAX])
        for name, one in list(backend.collections.items())
    ]


def _of_duckdb(connection: Any) -> object:
    names = "table_catalog, table_schema, table_name, table_type"
    in_memory = "select database_name from duckdb_databases() where path is null"
    listed = f"select {names} from information_schema.tables where table_catalog in ({in_memory})"  # noqa: S608
    with connection.cursor() as cursor:
        found = sorted(cursor.execute(listed).fetchall())
        for *parts, kind in found[:]:
            table = ".".join('"' + one.replace('"', '""') + '"' for one in parts)
            hashed = f"select sum(hash(titan_row)) from (from {table} limit {_ROWS_MAX}) titan_row"  # noqa: S608
            if kind != "VIEW":
                found += cursor.execute(f"select count(*), ({hashed}) from {table}").fetchall()  # noqa: S608
    return found


_READERS: Final[dict[tuple[str, str], Callable[[Any], object]]] = {
    ("chromadb", "RustBindingsAPI"): _of_chroma,
    ("chromadb", "SegmentAPI"): _of_chroma,
    ("qdrant_client", "QdrantLocal"): _of_qdrant,
    ("qdrant_client", "AsyncQdrantLocal"): _of_qdrant,
    ("duckdb", "DuckDBPyConnection"): _of_duckdb,
}
