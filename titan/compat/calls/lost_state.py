"""Infers the environment variables, hash seed and decimal context that a call inherits.

The source is read only if this process has a variable that could travel. Running jobs of release 0.4.0
call `warn` and `warn_of_initializer` under these names.
"""

from __future__ import annotations

import ast
import functools
import operator
import os
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final, TypeGuard
from weakref import WeakKeyDictionary

from titan.calls import inherited
from titan.common import hash_seed
from titan.compat.calls import changed_globals, library_settings, sources
from titan.compat.calls.read_variables import OF_EVERY_JOB, variables_read
from titan.compat.calls.sources import cells_so_far, functions_in, is_in_script, programs, reach
from titan.compat.calls.summaries import summarized
from titan.sdk.user_code.loaded_code import ENV_AT_IMPORT, SCRIPTS, own_file, plain
from titan.sdk.user_code.projects import is_users_module

if TYPE_CHECKING:
    from titan.calls.contents import Contents
    from titan.sdk.graph.task import Task

_SET_BY_LIBRARIES: Final = ("TITAN_", "KMP_", "PYTEST_", "PYDEVD_", "JPY_", "LC_CTYPE", "_")
# Variables that may be secret, or that describe the caller's machine.
_NOT_HANDED_ON: Final = re.compile(
    r"KEY|TOKEN(?!IZER)|SECRET|PASS|PW|AUTH|CRED|SALT|COOKIE|SESSION|PRIVATE|(?:^|_)(?:PIN|PAT)$"
    r"|DEVICE|_THREADS|HOST|PROXY|^(?:PYTHON|LD_|PIP_|UV_|CONDA|POETRY_|PDM_)",
    re.IGNORECASE,
)
_WORD: Final = re.compile(r"(?!/)[\w.,/-]{0,24}")
_FUNCTIONS_MAX: Final = 256
_HASHING: Final = frozenset(("hash", "set", "frozenset"))


class _Watched:
    """What the source says about a function. `is_called`: it is the call's function, not an argument."""

    def __init__(self, function: FunctionType, *, is_by_value: bool, is_called: bool) -> None:
        self._function, self._is_by_value, self._is_called = function, is_by_value, is_called
        self._has_source = is_in_script() or bool(cells_so_far())
        is_own = function.__module__ == "__main__" or own_file(sys.modules.get(function.__module__))
        # A function of a library may call any of the user's.
        self._reads = reach(function)[0] if is_own and self._has_source else None
        self.sets_decimals = not {"getcontext", "setcontext"}.isdisjoint(self._reads or ())

    @functools.cached_property
    def _trees(self) -> dict[ModuleType, ast.Module]:
        return programs() if self._has_source else {}

    @functools.cached_property
    def hashing(self) -> frozenset[str]:
        """Return those of `_HASHING` that it uses."""
        return _hashing(self._trees.values(), self._reads or set())

    @functools.cached_property
    def words(self) -> frozenset[str]:
        """Return the short constants of the program's source."""
        return frozenset[str]().union(*map(_words_in, self._trees.values()))

    @functools.cached_property
    def read_early(self) -> frozenset[str]:
        """Return the variables that imports read, perhaps before the program set them."""
        script = self._trees.get(sys.modules["__main__"]) if self._is_by_value else None
        return frozenset(
            name
            for tree in self._trees.values()
            if tree is not script
            for name in variables_read(
                tree, is_imported=True, reads=set(sources.used_on_import(tree))
            )
        )

    @functools.cached_property
    def variables(self) -> set[str]:
        """Return the variables that it may read, or that only this process sets."""
        main, is_session = sys.modules["__main__"], not is_in_script()
        is_in_main = self._function.__module__ == "__main__"
        is_main_imported = is_in_main and not (self._is_by_value or is_session)
        found = self._set_only_here(is_main_imported=is_main_imported) if self._is_called else set()
        for module, tree in self._trees.items():
            reads = self._reads or set() if is_session and module is main else self._reads
            is_imported = module is not main or is_main_imported
            found.update(variables_read(tree, is_imported=is_imported, reads=reads))
        return found

    def _set_only_here(self, *, is_main_imported: bool) -> set[str]:
        reads, modules = reach(self._function)
        modules = [one for one in modules if one is not sys.modules["__main__"] or is_main_imported]
        names = sources.imported_for((self._function,), modules, reads)
        repeated = [one for one in self._trees if one.__name__ in names]
        return library_settings.left_behind(self._trees, repeated=repeated, reads=reads)


_watched: dict[tuple[CodeType, bool, bool, int], _Watched] = {}
_reached: WeakKeyDictionary[FunctionType, set[str]] = WeakKeyDictionary()


def warn(
    task: Task[..., Any], args: Sequence[Any], _contents: Contents | None, *, code: Sequence[object]
) -> dict[str, str]:
    """Check each call, and return the variables that it inherits. `code`: what its arguments hold."""
    variables: dict[str, str] = {}
    for outer in inherited.running:
        variables = {
            name: value
            for name, value in outer.variables.items()
            if os.environ.get(name) == value and not _is_given(task, name)
        }
    is_by_value, called = task.is_by_value, None
    named = task.__wrapped__, *task._maps, *filter(callable, args[:3] if is_by_value else ())
    held = _held(named, code) if len(code) > 1 else ()
    for given in (*named, *held):
        if given is operator.call or type(one := plain(given)) is not FunctionType:
            continue
        is_titans = str(one.__module__).startswith("titan.")
        called = called or (None if is_titans else one)
        if not (task._carries_globals or is_titans or one in held):
            beside = (*code, task.setup, None if given is one else given)
            _warn_of_globals(one, beside, is_by_value=is_by_value)
        if _is_outside_of_calls():
            is_called = one is called or one in held
            watched = _watched_by(one, is_by_value=is_by_value, is_called=is_called)
            if task._inherits:
                variables |= _handed_on(watched, task)
            if watched.sets_decimals and task._inherits and task.setup is None:
                task._sets_decimals = True
            variables |= _hash_seed(task, watched)
    return variables


def warn_of_initializer(_task: Task[..., Any], initializer: object, contents: Contents) -> None:
    """Warn of the changed globals that an executor's initializer does not get."""
    if type(function := plain(initializer)) is FunctionType:
        _warn_of_globals(function, list(contents.code.values()), is_by_value=True)


def _warn_of_globals(function: FunctionType, beside: Sequence[Any], *, is_by_value: bool) -> None:
    is_main = function.__module__ in SCRIPTS and not is_by_value
    for one in changed_globals.reached(function, beside=beside, is_main_imported=is_main):
        if not one.was_named and one.differs():
            one.warn()


def _watched_by(function: FunctionType, *, is_by_value: bool, is_called: bool) -> _Watched:
    key = (function.__code__, is_by_value, is_called, len(cells_so_far()))
    if (watched := _watched.get(key)) is None:
        if len(_watched) >= _FUNCTIONS_MAX:
            _watched.clear()
        watched = _watched[key] = _Watched(function, is_by_value=is_by_value, is_called=is_called)
    return watched


def _hash_seed(task: Task[..., Any], watched: _Watched) -> dict[str, str]:
    """This process's, if it was chosen. tox chooses a new one each time, which would defeat the cache."""
    seed = _first_variables().get(hash_seed.VARIABLE, "")
    is_chosen = seed.isdigit() and sys.flags.hash_randomization and not task._template.cache_ms
    is_wanted = is_chosen and not _is_given(task, hash_seed.VARIABLE) and watched.hashing
    return {hash_seed.VARIABLE: seed} if is_wanted else {}


def _handed_on(watched: _Watched, task: Task[..., Any]) -> dict[str, str]:
    """The cluster stores and shows them. A name does not tell a secret, as of a `.env` file, so the
    value must be a word of the source too."""
    return {
        name: value
        for name, value in _candidates(tuple(vars(os.environ).get("_data", os.environ).items()))
        if value in watched.words
        and not _is_given(task, name)
        and (
            name in watched.variables
            or (
                library_settings.ANY in watched.variables and not name.startswith(_SET_BY_LIBRARIES)
            )
        )
        and name not in watched.read_early
    }


@functools.lru_cache(maxsize=1)
def _candidates(_encoded: object) -> list[tuple[str, str]]:
    """Return the variables that this process has set and that may travel. Decoding all is slow."""
    return sorted(
        (name, value)
        for name, value in os.environ.items()
        if value != _first_variables().get(name)
        and _WORD.fullmatch(value)
        and not (name in OF_EVERY_JOB or name.startswith("TITAN_") or _NOT_HANDED_ON.search(name))
    )


@summarized
def _words_in(tree: ast.Module) -> frozenset[str]:
    values = (one.value for one in ast.walk(tree) if isinstance(one, ast.Constant))
    return frozenset(one for one in values if type(one) is str and _WORD.fullmatch(one))


def _hashing(trees: Iterable[ast.Module], reads: set[str]) -> frozenset[str]:
    """Not `hash` in a method `__hash__`, whose result stays in its process."""
    code = (one for tree in trees for one in functions_in(tree) if one.name != "__hash__")
    names = (getattr(it, "id", "") for one in code if one.name in reads for it in ast.walk(one))
    is_used = "hash" in reads and ("<lambda>" in reads or "hash" in names)
    return (_HASHING if is_used else _HASHING - {"hash"}) & reads


def _held(named: Iterable[object], code: Iterable[object]) -> list[FunctionType]:
    """The user's functions that a library's function gets to call, as in a batch of joblib."""
    found, reached = [], set[str]()
    if not any(_is_users_function(plain(one)) for one in named if one is not operator.call):
        for one in filter(_is_users_function, code):
            if one.__name__ not in reached:
                found.append(one)
                reached |= _names_reached(one)
    return found


def _is_users_function(value: object) -> TypeGuard[FunctionType]:
    return type(value) is FunctionType and is_users_module(value.__module__)


def _names_reached(function: FunctionType) -> set[str]:
    if (names := _reached.get(function)) is None:
        names = _reached[function] = reach(function)[0] - {"<lambda>"}
    return names


def _is_given(task: Task[..., Any], name: str) -> bool:
    options = task.task_options
    return name in (options.get("env") or ()) or name in (options.get("secrets") or ())


@functools.cache
def _first_variables() -> Mapping[str, str]:
    try:
        entries = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
    except OSError:
        return ENV_AT_IMPORT
    return dict(one.partition("=")[::2] for one in entries)


@functools.cache
def _is_outside_of_calls() -> bool:
    return "TITAN_CALL_FOLDER" not in os.environ
