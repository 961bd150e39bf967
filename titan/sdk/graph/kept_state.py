"""Keeps what the calls of an open run leave in module globals from the calls of other programs.

Workers reuse a process for calls whose variables are equal. A new process pool starts from a fresh import,
so calls that may change the state of a module get a variable that only their run has.
"""

from __future__ import annotations

import ast
import functools
import operator
import os
import secrets
import sys
from collections.abc import Sequence
from types import CodeType, FunctionType
from typing import TYPE_CHECKING, Any, Final

from titan.calls.arrival import warn_once
from titan.calls.by_value import SCRIPT_MODULE
from titan.sdk.graph import imports, sources
from titan.sdk.graph.marks import CODE, SCALARS
from titan.sdk.task.context import attempt_id

if TYPE_CHECKING:
    from titan.sdk.graph.task import Task
    from titan.spec.model import JobSpec

VARIABLE: Final = "TITAN_PROCESS_GROUP"
_FUNCTIONS_MAX: Final = 256


class ProcessGroup:
    """The processes of one open run."""

    def __init__(self) -> None:
        # A retried task must describe its calls as before.
        is_in_task = attempt_id(os.environ)
        self._name = os.environ.get("TITAN_RUN_ID", "") if is_in_task else secrets.token_hex(8)
        self._is_needed = False  # from then on for all calls, which may read what one has written
        self._has_writes = False  # the source of a call shows that it changes such state
        self._examined: set[CodeType] = set()
        self._project: object = None  # of the latest call that may leave state

    def note_project(self, project: object, *, has_setup: bool) -> None:
        """A call takes this version of the project, and only shares processes with others that do."""
        if not (has_setup or self._has_writes):
            return
        if self._project not in (None, project):
            warn_once(
                "the project has changed, so later calls start in new processes: initializers and "
                "setups run again, and globals start anew. List files that calls do not read in "
                ".titanignore"
            )
        self._project = project

    def joined(self, spec: JobSpec, task: Task[..., Any], args: Sequence[Any]) -> JobSpec:
        """The call, in the group if it needs to be. A variable would be part of a cache key."""
        if task.__wrapped__ is not operator.call or spec.cache_ms or task.keep_warm_ms:
            return spec
        self._is_needed = self._is_needed or any(map(self._is_new_with_state, args[:2]))
        if not self._is_needed:
            return spec
        from msgspec.structs import replace

        return replace(spec, env={**spec.env, VARIABLE: self._name})

    def _is_new_with_state(self, given: Any) -> bool:
        if not callable(given) or type(function := sources.plain(given)) is not FunctionType:
            return False
        if function.__module__ == "__main__" and getattr(given, "__module__", "") == SCRIPT_MODULE:
            return True  # workers import the script for it
        if function.__code__ in self._examined:
            return False
        if len(self._examined) >= _FUNCTIONS_MAX:
            self._examined.clear()
        self._examined.add(function.__code__)
        may_write, writes = _keeps_state(function)
        self._has_writes |= writes
        return may_write


def _keeps_state(function: FunctionType) -> tuple[bool, bool]:
    """Whether it may, and whether it visibly does. A script's own globals travel with each call."""
    reads, reached = sources.reach(function)
    if not (modules := [one for one in reached if one.__name__ not in imports.SCRIPTS]):
        return False, False
    trees = sources.programs([*modules, sys.modules["__main__"]]).values()
    code = (one for tree in trees for one in sources.functions_in(tree) if one.name in reads)
    changed = set[str]().union(*map(_changed_by, code))
    read = [
        (place[-1], value)
        for module in modules
        for place, value in imports.places_in(module)
        if all(one in reads or one.startswith("__") for one in place)
    ]
    writes = any(name in changed for name, _ in read)
    return writes or any(_is_mutable(value) for _, value in read), writes


@functools.lru_cache(maxsize=sources.FILES_MAX)
def _changed_by(function: ast.AST) -> set[str]:
    return sources.touched(ast.walk(function)).changed


def _is_mutable(value: Any) -> bool:
    kind: Any = type(value)
    if kind is FunctionType:
        return bool(value.__closure__)
    if kind is tuple:
        return any(map(_is_mutable, value))
    if kind in SCALARS or issubclass(kind, CODE) or sources.is_task(value):
        return False
    return kind.__hash__ in (None, object.__hash__)
