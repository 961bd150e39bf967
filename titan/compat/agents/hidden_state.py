"""State of this process inside library objects. A change to it can be noticed, but not made again.

The state of a client is in the service that it talks to, and outlives the process.
"""

from __future__ import annotations

import contextlib
import hashlib
import inspect
import os
import pickle
import sys
import types
import zlib
from typing import Any, Final, NamedTuple

from titan.compat.agents import keep_released_name
from titan.compat.agents.embedded_stores import stored_in

keep_released_name(globals())

_BOOKKEEPING: Final = (
    *("titan", "pydantic", "langgraph", "langsmith", "langchain_core.callbacks", "jinja2"),
    *("openai", "anthropic", "anyio", "rich.", "tqdm.", "logfire", "loguru", "opentelemetry"),
)
CLIENTS: Final = ("Client", "Session", "Connection", "Pool", "PoolManager", "Transport")


class _Database(NamedTuple):
    """Of a SQLite connection. `unsaved` is None in a thread that may not use it."""

    rows_changed: int
    in_transaction: bool
    is_file: bool | None
    unsaved: bytes | None


class Digest(NamedTuple):
    """`top` shows some changes. `content` shows the rest, and is None if that cannot be compared."""

    top: object
    content: bytes | None


def fingerprint(value: Any) -> object:
    """For `has_changed`. None if the object has no such state, as far as Titan can tell."""
    classes = {(str(one.__module__).partition(".")[0], one.__name__) for one in type(value).__mro__}
    if ("sqlite3", "Cursor") in classes:
        return _database(value.connection)
    if is_database(value):
        return _database(value)
    if ("langgraph", "InMemoryStore") in classes:  # reading adds empty namespaces
        items = [one for space in list(value._data.values()) for one in list(space.values())]
        return [(one.namespace, one.key, one.updated_at, repr(one.value)) for one in items]
    if ("langgraph", "InMemoryCache") in classes:
        return {name: dict(space) for name, space in list(value._cache.items()) if space}
    if _is_incomparable(value, classes):
        return object()  # equal to no other
    if (rows := rows_changed_in_memory(value)) is not None:
        return rows
    if inner := database_in_memory(value):
        return inner
    if (stored := stored_in(value)) is not None:
        return stored
    is_client = any(name.endswith(CLIENTS) for _, name in classes)
    found = None if is_client else pickle_digest(value)
    return found if found or is_bookkeeping(value) else digest_of_client(value)


def database_in_memory(value: Any) -> object:
    """The fingerprint of one among its attributes, as in a store over SQLite; else None."""
    for part in list(getattr(value, "__dict__", {}).values()):
        if is_database(part) and (inner := _database(part)) and inner.is_file is False:
            return inner
    return None


def is_bookkeeping(value: object) -> bool:
    """Whether a retry can do without what it holds: it is a model's client, a log or a lock."""
    module = str(type(value).__module__)
    return module.startswith(_BOOKKEEPING) or module.partition(".")[0] in sys.stdlib_module_names


def digest_of_client(client: Any) -> Digest:
    """A login may set the headers of an HTTP session."""
    is_http = str(type(client).__module__).startswith(("requests.", "httpx", "aiohttp."))
    return Digest(dict(getattr(client, "headers", ())) if is_http else None, None)


def rows_changed_in_memory(value: Any) -> int | None:
    """Of a SQLAlchemy engine on SQLite in memory, or of an object that has one; else None."""
    kind = getattr(sys.modules.get("sqlalchemy"), "Engine", ())
    for one in (value, *getattr(value, "__dict__", {}).values()) if kind else ():
        engine: Any = one
        with contextlib.suppress(Exception):  # it is closed, or of another driver
            if issubclass(type(one), kind) and _is_memory(engine.url.database):
                pool = vars(engine.pool)
                records = filter(None, [pool.get("connection"), *pool.get("_all_conns", ())])
                return sum(int(it.dbapi_connection.total_changes) for it in records)
    return None


def is_database(value: object) -> bool:
    """Whether it is a SQLite connection."""
    return isinstance(value, getattr(sys.modules.get("sqlite3"), "Connection", ()))


def has_changed(old: object, now: object) -> bool:
    """Whether the end of the process could lose something that happened between two fingerprints."""
    if isinstance(old, Digest) and isinstance(now, Digest):
        return old.top != now.top or len({old.content, now.content} - {None}) > 1
    if not (isinstance(old, _Database) and isinstance(now, _Database)):
        return old != now
    if old.unsaved is not None and now.unsaved is not None and old.unsaved != now.unsaved:
        return True
    is_saved = (old.is_file or now.is_file) and not now.in_transaction
    return old.rows_changed != now.rows_changed and not is_saved


def array_checksum(array: Any) -> int:
    """Return a checksum of an array's memory, without copying it if that is possible."""
    try:
        return zlib.crc32(array)
    except (ValueError, TypeError, BufferError):  # it is not contiguous, or offers no buffer
        return zlib.crc32(array.tobytes())


def pickle_digest(value: object) -> bytes | None:
    """None if it cannot be pickled."""
    made = hashlib.sha256()
    try:
        pickle.Pickler(types.SimpleNamespace(write=made.update), protocol=4).dump(value)
    except Exception:  # each class refuses in its own way
        return None
    return made.digest()


def _database(connection: Any) -> _Database | None:
    error = sys.modules["sqlite3"].Error
    try:
        counts = connection.total_changes, connection.in_transaction
    except error:  # it is closed
        return None
    try:
        with contextlib.closing(connection.cursor()) as cursor:
            cursor.row_factory = None
            listed = cursor.execute("pragma database_list").fetchall()
    except error:
        return _Database(*counts, is_file=None, unsaved=None)
    in_memory = [os.fsdecode(name) for _, name, file in listed if not os.path.isfile(file)]  # noqa: PTH113
    made = hashlib.sha256()
    for name in in_memory:
        with contextlib.suppress(error):  # it is empty
            made.update(connection.serialize(name=name))
    return _Database(*counts, is_file="main" not in in_memory, unsaved=made.digest())


def _is_incomparable(value: Any, classes: set[tuple[str, str]]) -> bool:
    """A generator, or a database in memory behind a library that cannot be asked for its content."""
    if inspect.isgenerator(value) or inspect.isasyncgen(value):
        return True
    packages = {package for package, _ in classes}
    with contextlib.suppress(Exception):  # it is closed, or another object of that library
        if "sqlalchemy" in packages:
            url = (getattr(value, "bind", None) or value).engine.url
            return url.get_backend_name() in ("sqlite", "duckdb") and _is_memory(url.database)
        if "aiosqlite" in packages:
            return _is_memory(inspect.getclosurevars(value._connector).nonlocals["database"])
        if any(name == "DuckDBPyConnection" for _, name in classes):
            with value.cursor() as cursor:
                asked = "select 1 from duckdb_databases() where path is null and not internal"
                return bool(cursor.execute(asked).fetchall())
    return False


def _is_memory(database: object) -> bool:
    return not database or ":memory:" in str(database) or "mode=memory" in str(database)
