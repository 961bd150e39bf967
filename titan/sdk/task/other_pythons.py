"""Finds the records of steps that an earlier attempt made on another version of Python.

A step's key is a digest that covers the bytecode of its lambdas. To compute the key of another version, the
worker's `python3.N` compiles the same source. A step thus takes a record only if all its inputs are equal.

The history names each version that has run such a step, so a task that has stayed on one starts no process.
0.6.0 recorded no version, so its tasks try all.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pickle
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from types import CodeType
from typing import Any, Final, NamedTuple

from titan.limits import OTHER_PYTHON_ANSWERS_KEPT, OTHER_PYTHON_TIMEOUT_S
from titan.sdk.task import compiled_forms
from titan.sdk.task.history import History

VERSION = f"python3.{sys.version_info.minor}"
_ENTRY: Final = "version "  # before the name of a Python
_FIRST: Final = b"1"  # in that of the first attempt, which shows that the list is complete
_GROUP: Final = re.compile(r"([0-9a-f]{24})\.[0-9a-f]{24}")  # a key with inputs, without its number


class Compiled(NamedTuple):
    """A code object of another Python."""

    qualname: str
    code: bytes
    constants: tuple[Any, ...]
    names: tuple[str, ...]


Translation = Mapping[CodeType, Compiled]


def note_version(history: History, *, is_first: bool) -> None:
    """Record that this Python has given a step with a lambda its key."""
    if _ENTRY + VERSION not in history.recorded:
        history.keep(_ENTRY + VERSION, _FIRST if is_first else b"")


class EarlierKeys:
    """The keys of earlier attempts' steps, without their numbers. Thread-safe."""

    def __init__(self, history: History, keys: Iterable[str]) -> None:
        self._history = history
        self._lock = threading.Lock()
        self._found: dict[str, str] = {}  # by the key on this Python
        self._unclaimed: dict[str, set[str]] = {}  # by the digest of name and arguments
        for key in (*keys, *history.recorded):  # A failed or cancelled step has only entries.
            for group in _GROUP.finditer(key):
                self._unclaimed.setdefault(group[1], set()).add(group[0])
        versions = {
            entry.removeprefix(_ENTRY): value
            for entry, value in history.recorded.items()
            if entry.startswith(_ENTRY)
        }
        self._others = sorted(versions.keys() - {VERSION})
        self._is_complete = _FIRST in versions.values()

    def find(
        self, own: str, *, lambdas: Iterable[CodeType], key_with: Callable[[Translation], str]
    ) -> str:
        """Return the key that an earlier attempt gave this step, or `own`. Raises `Conflict` if unsure."""
        with self._lock:
            if own not in self._found:
                unclaimed = self._unclaimed.get(own.partition(".")[0], set())
                is_missing = unclaimed and own not in unclaimed
                found = self._search(unclaimed, list(lambdas), key_with) if is_missing else ""
                self._found[own] = found or own
                unclaimed.discard(found or own)
            return self._found[own]

    def _search(
        self, keys: set[str], lambdas: list[CodeType], key_with: Callable[[Translation], str]
    ) -> str:
        missing = self._others
        if self._is_complete and not missing:
            return ""
        for python in _installed():
            if self._is_complete and python.name not in self._others:
                continue
            if translation := _translate(lambdas, python=python):
                missing = [name for name in missing if name != python.name]
                if (key := key_with(translation)) in keys:
                    return key
        if missing:
            name = missing[0]
            why = f"it has recorded steps with lambdas on {name}, but now runs on {VERSION}"
            self._history.note_refusal(why)
            self._history.leave(why, hint=f"put {name} on the worker's PATH, and retry the task")
        return ""


def normalized_sources(source: str) -> Iterator[str]:
    """Yield what `ast.unparse` makes of the source on other Pythons, which quote f-strings differently."""
    return filter(None, (_ask(python, "source", source.encode()) for python in _installed()))


def _installed() -> Iterator[Path]:
    """A name can occur twice, because a version manager's shim need not work."""
    folders = dict.fromkeys(Path(folder).resolve() for folder in os.get_exec_path() if folder)
    found = (path for folder in folders for path in sorted(folder.glob("python3.1[1-9]")))
    return (path for path in found if path.name != VERSION)


def _translate(lambdas: list[CodeType], *, python: Path) -> Translation | None:
    """A lambda without a source file stays as it is."""
    translation = {}
    for code in lambdas:
        source, ours = _read(code.co_filename)
        if code not in (beside := ours.get(code.co_firstlineno, [])):
            continue
        theirs = (_ask(python, "lambdas", source) or {}).get(code.co_firstlineno, [])
        if len(theirs) != len(beside):
            return None
        translation[code] = _imported(theirs[beside.index(code)])
    return translation


def _imported(parts: list[Any]) -> Compiled:
    qualname, code, constants, names = parts
    constants = tuple(_imported(one) if type(one) is list else one for one in constants)
    return Compiled(qualname, code, constants, names)


@functools.lru_cache(maxsize=OTHER_PYTHON_ANSWERS_KEPT)
def _read(file: str) -> tuple[bytes, dict[int, list[CodeType]]]:
    with contextlib.suppress(OSError, SyntaxError):
        source = Path(file).read_bytes()
        return source, compiled_forms.lambdas_in(source)
    return b"", {}


@functools.lru_cache(maxsize=OTHER_PYTHON_ANSWERS_KEPT)
def _ask(python: Path, question: str, source: bytes) -> Any:
    """Return None if that Python does not work, or cannot compile the source."""
    argv = [str(python), "-I", "-S", compiled_forms.__file__, question]
    with contextlib.suppress(OSError, subprocess.SubprocessError, pickle.UnpicklingError, EOFError):
        done = subprocess.run(
            argv, input=source, capture_output=True, check=True, timeout=OTHER_PYTHON_TIMEOUT_S
        )
        return pickle.loads(done.stdout)  # noqa: S301 - The job has started that program itself.
    return None
