"""Keeps what has been learned from a source file, so that later programs need not parse it.

The summaries of a file are stored in the user's cache directory, with the digest of its content. A
summary must depend on that content and on its arguments alone.
"""

from __future__ import annotations

import ast
import atexit
import contextlib
import functools
import hashlib
import marshal
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Concatenate, Final, ParamSpec, TypeVar

import titan
from titan.common import syntax_trees
from titan.common.atomic_files import replace_file
from titan.project.layout import is_no_project

P = ParamSpec("P")
T = TypeVar("T")
_SUMMARIES_MAX: Final = 64  # of one file
_STORED_FILES_MAX: Final = 10_000
_STORED_SOURCE_BYTES_MIN: Final = (
    20_000  # a smaller program is analyzed about as fast as it is loaded
)
_VERSION: Final = f"{titan.__version__} {sys.version}".encode()

_changed: Final[set[SourceTree]] = set()


class SourceTree(ast.Module):
    """The syntax tree of a file, which is parsed when its `body` is first read. Raises `OSError`."""

    def __init__(self, file: str) -> None:
        self.source, self.type_ignores = Path(file).read_bytes(), []
        self.digest = hashlib.sha256(_VERSION + self.source).digest()
        self.stored_as = hashlib.sha256(os.fsencode(file)).hexdigest()[:32]
        self.summaries: dict[object, Any] = {}
        with contextlib.suppress(OSError, ValueError, EOFError, TypeError):
            stored = Path(_folder(), self.stored_as).read_bytes()
            if stored[:32] == self.seal(stored[32:]):
                self.summaries = marshal.loads(stored[32:])  # noqa: S302 - trusted like bytecode

    def seal(self, data: bytes) -> bytes:
        """Return the checksum that shows stored summaries to be complete, and made from this source."""
        return hashlib.sha256(self.digest + data).digest()

    @functools.cached_property
    def body(self) -> list[ast.stmt]:  # type: ignore[override]
        """Parse the file. Raises what `ast.parse` does."""
        return syntax_trees.parse(self.source).body


def summarized(
    function: Callable[Concatenate[ast.Module, P], T],
) -> Callable[Concatenate[ast.Module, P], T]:
    """Remember the results of a function of a tree. They and the arguments must be built-in data."""

    @functools.wraps(function)
    def summary(tree: ast.Module, /, *args: P.args, **kwargs: P.kwargs) -> T:
        known: dict[object, T] = vars(tree).setdefault("summaries", {})
        if (key := (function.__name__, *args, *kwargs.items())) not in known:
            known[key] = function(tree, *args, **kwargs)
            if isinstance(tree, SourceTree):
                _changed.add(tree)
        return known[key]

    return summary


def _folder() -> str:
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")  # noqa: PTH111 - never raises
    if not cache.startswith("/"):
        raise FileNotFoundError("there is no home directory")
    return f"{cache}/titan/sources-1"


@atexit.register
def store() -> None:
    """Write the new summaries. A job's files lie in a temporary copy, so it stores none."""
    trees = list(_changed)
    _changed.clear()
    size_bytes = sum(len(tree.source) for tree in trees)
    if size_bytes < _STORED_SOURCE_BYTES_MIN or "TITAN_ATTEMPT" in os.environ:
        return
    with contextlib.suppress(OSError, ValueError):
        folder, here = Path(_folder()), Path.cwd()
        if folder.is_relative_to(here) and not is_no_project(here):  # that would change the project
            return
        folder.mkdir(0o700, parents=True, exist_ok=True)
        if len(stored := list(folder.iterdir())) > _STORED_FILES_MAX:
            for file in stored:
                file.unlink(missing_ok=True)
        for tree in trees:
            data = marshal.dumps(dict(list(tree.summaries.items())[-_SUMMARIES_MAX:]))
            file = folder / tree.stored_as
            replace_file(file, tree.seal(data) + data, durable=False, concurrent=True)
