"""Warns if a cached call may read files by an absolute path, which its cache key does not cover."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from itertools import chain, islice
from pathlib import Path, PurePath
from types import FunctionType
from typing import Any, Final
from weakref import WeakSet

from titan.calls.contents import Contents
from titan.sdk.graph.changed_globals import say
from titan.sdk.graph.sources import own_file, reach_apart

_PATHS_MAX: Final = 100
_READS: Final = re.compile(
    r"(?:read|load|scan|open_|from_?file|genfrom|imread)\w*|[ir]?glob|(?:list|iter)dir|walk|connect"
)
WRITE_MODE: Final = re.compile("[awx][bt]?")
_SCHEME: Final = re.compile(r"^(?:file:(?://(?:localhost)?)?|\w+:///)")
_OF_SYSTEM: Final = re.compile(r"/+$|/tmp/?$|/(?:dev|proc|sys|bin|usr)\b")

_checked: WeakSet[FunctionType] = WeakSet()


def warn(name: str, function: object, contents: Contents) -> None:
    """`contents`: of the call's arguments."""
    given = (one for one in chain(contents.paths, contents.words) if one not in contents.sources)
    paths = islice(filter(None, map(_absolute, given)), _PATHS_MAX)
    what = "an absolute path" if any(one != "/" and os.path.exists(one) for one in paths) else ""  # noqa: PTH110 - it never raises
    if what:
        _say(name, what)
    else:
        warn_of_code(name, function)


def warn_of_code(name: str, function: object) -> None:
    """For a call whose arguments name no path, or come later."""
    if type(function) is FunctionType and function not in _checked:
        _checked.add(function)
        for path in islice(_read_by(function), 1):
            _say(name, f"the path {path}")


def _say(name: str, what: str) -> None:
    say(
        f"the cache of {name} compares {what}, not the files there; if they "
        "can change, also pass their hash or modification time"
    )


def _absolute(text: str) -> str:
    """The path or URL up to its first wildcard or placeholder; "" if it names no absolute path."""
    if not text.startswith(("/", "~/", "$", "file:", "sqlite:", "duckdb:")):
        return ""
    path = os.path.expanduser(os.path.expandvars(_SCHEME.sub("", text)))  # noqa: PTH111
    return os.path.normpath(re.sub(r"[^/]*[*?{%].*", "", path)) if path.startswith("/") else ""


def _read_by(function: FunctionType) -> Iterator[str]:
    """Those in its code and globals, except in a function that only writes."""
    found: list[tuple[set[str], list[Any]]] = []
    used, _, modules = reach_apart(function, found=found)
    if "open" not in used and not any(map(_READS.fullmatch, used)):
        return
    # A path that is made from `__file__` names the uploaded copy.
    homes = tuple(f"{Path(one.__file__ or '').parent}/" for one in modules if own_file(one))
    for names, values in found:
        texts = [str(one) for one in values if issubclass(type(one), str | PurePath)]
        if any(map(WRITE_MODE.fullmatch, texts)) and not any(map(_READS.fullmatch, names)):
            continue
        for path in islice(filter(None, map(_absolute, texts)), _PATHS_MAX):
            is_data = not (_OF_SYSTEM.match(path) or f"{path}/".startswith(homes))
            if is_data and os.path.lexists(path):
                yield path
