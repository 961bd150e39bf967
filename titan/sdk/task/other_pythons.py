"""Finds the records of steps that an earlier attempt made on another version of Python.

A step's key is a digest that covers the bytecode of its lambdas. To compute the key of another version, the
worker's `python3.N` compiles the same source. A step thus takes a record only if all its inputs are equal.
For lambdas, a task that is known to have stayed on one version starts no process.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pickle
import re
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

from titan.limits import OTHER_PYTHON_ANSWERS_KEPT, OTHER_PYTHON_TIMEOUT_S
from titan.sdk.fingerprint import Walk
from titan.sdk.task import compiled_forms
from titan.sdk.task.history import History
from titan.sdk.task.used_pythons import UsedPythons, other_versions

_GROUP: Final = re.compile(r"[0-9a-f]{24}\.[0-9a-f]{24}")  # a key with inputs, without its number


class Compiled(NamedTuple):
    """A code object of another Python."""

    qualname: str
    code: bytes
    constants: tuple[Any, ...]
    names: tuple[str, ...]


Translation = Mapping[CodeType, Compiled]


class TranslatedWalk(Walk):
    """Names lambdas as another Python does. Before 3.12, a comprehension is part of their names."""

    def __init__(self, translation: Translation) -> None:
        super().__init__()
        self._translation = translation

    def name(self, value: Any) -> str:
        name = super().name(value)
        if type(value) is FunctionType and (other := self._translation.get(value.__code__)):
            return name.replace(value.__code__.co_qualname, other.qualname)
        return name


class EarlierKeys:
    """The keys of earlier attempts' steps, without their numbers."""

    def __init__(self, history: History, keys: Iterable[str]) -> None:
        entries = (*keys, *history.recorded)  # A failed or cancelled step has no record.
        self._keys = {key for entry in entries for key in _GROUP.findall(entry)}
        self._versions = UsedPythons(history, subject="lambdas", is_first=not self._keys)
        # An unknown Python may have made the records, since no lambda has found its own yet.
        self.is_unsure = self._versions.is_unknown

    def find(
        self, own: str, *, lambdas: list[CodeType], key_with: Callable[[Translation], str]
    ) -> str:
        """Return the key that an earlier attempt gave this step, or `own`. Raises `Conflict` if unsure."""
        found = own if own in self._keys else self._search(lambdas, key_with)
        if found:
            self.is_unsure = False
        else:
            self._versions.note_own()
        return found or own

    def _search(self, lambdas: list[CodeType], key_with: Callable[[Translation], str]) -> str:
        missing = self._versions.recorded
        for version in self._versions.possible:
            for python in _installed(version):
                if translation := _translate(lambdas, python=python):
                    missing = [other for other in missing if other != version]
                    if (key := key_with(translation)) in self._keys:
                        return key
        if missing:
            self._versions.refuse(
                f"it has recorded steps with lambdas on Python {missing[0]}",
                hint=f"put python{missing[0]} on the worker's PATH, and retry the task",
            )
        return ""


def normalized_sources(source: str) -> Iterator[str]:
    """Yield what `ast.unparse` makes of the source on other Pythons, which quote f-strings differently."""
    pythons = (python for version in other_versions() for python in _installed(version))
    return filter(None, (_ask(python, "source", source.encode()) for python in pythons))


@functools.cache
def _installed(version: str) -> list[Path]:
    """Return all that the PATH has, because a version manager's shim need not work."""
    folders = dict.fromkeys(Path(folder).resolve() for folder in os.get_exec_path() if folder)
    return [path for folder in folders for path in folder.glob(f"python{version}")]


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
