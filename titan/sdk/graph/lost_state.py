"""Warns of state in the caller's process that its calls would use, and do not get.

A forked process pool inherits globals, variables and arguments. Workers import modules anew, and skip the
script's `__main__` block. `changed_globals.py` finds the globals. For the rest, this compares the user's
source with the process before each call.
"""

from __future__ import annotations

import ast
import functools
import logging
import operator
import os
import re
import sys
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeGuard
from weakref import WeakKeyDictionary

from titan import hash_seed
from titan.calls import console, copied_state, inherited
from titan.calls.by_value import FORMULAS, globals_named_by, looked_up_by
from titan.project import git_repository
from titan.project.named_paths import note_arguments
from titan.project.outer_rules import work_tree_of
from titan.sdk.graph import (
    cached_paths,
    changed_globals,
    library_settings,
    script_imports,
    script_paths,
)
from titan.sdk.graph.changed_globals import say
from titan.sdk.graph.identity_data import differing_copies
from titan.sdk.graph.imports import ENV_AT_IMPORT, SCRIPTS
from titan.sdk.graph.projects import is_users_module
from titan.sdk.graph.read_variables import OF_EVERY_JOB, variables_read
from titan.sdk.graph.sources import (
    cells_so_far,
    changed_on_import,
    functions_in,
    imported_for,
    is_in_script,
    is_task,
    on_import,
    own_file,
    plain,
    programs,
    reach,
    reach_apart,
    touched,
    tree_of,
    used_on_import,
    writers,
)
from titan.shared_memory import is_shared_by_fork

if TYPE_CHECKING:
    from titan.calls.contents import Contents
    from titan.sdk.graph.task import Task

_PARSERS: Final = ("parse_args", "parse_known_args", "argv")
_SET_BY_LIBRARIES: Final = ("TITAN_", "KMP_", "PYTEST_", "PYDEVD_", "JPY_", "LC_CTYPE", "_")
# Variables that may be secret, or that describe the caller's machine.
_NOT_HANDED_ON: Final = re.compile(
    r"KEY|TOKEN(?!IZER)|SECRET|PASS|PW|AUTH|CRED|SALT|COOKIE|SESSION|PRIVATE|(?:^|_)(?:PIN|PAT)$"
    r"|DEVICE|_THREADS|HOST|PROXY|^(?:PYTHON|LD_|PIP_|UV_|CONDA|POETRY_|PDM_)",
    re.IGNORECASE,
)
_WORD: Final = re.compile(r"(?!/)[\w.,/-]{0,24}")
_PARTS_MAX: Final = 32
_FUNCTIONS_MAX: Final = 256
_SEEDS: Final = ("random.seed", "Faker.seed", "manual_seed", "set_seed", "seed_everything")
_OWN_RANDOMNESS: Final = frozenset(
    ("seed", "manual_seed", "set_seed", "seed_everything", "default_rng", "RandomState", "Random")
)
_DRAWS: Final = frozenset(
    (
        "random",
        "rand",
        "randn",
        "randint",
        "randperm",
        "shuffle",
        "choice",
        "sample",
        "uniform",
        "rvs",
    )
)
_OUTSIDE: Final = _DRAWS | {"open", "read_text", "read_csv", "load", "now", "time", "uuid4"}
_RANDOMIZED: Final = re.compile(
    r"(?:random|numpy\.random|scipy|sklearn|skimage|imblearn|statsmodels|networkx|igraph|torch\w*"
    r"|tensorflow|keras|deap|emcee|pymc|umap|faker|albumentations)\b"
)
_HASHING: Final = frozenset(("hash", "set", "frozenset"))
_LOCAL_TIME: Final = frozenset(
    ("fromtimestamp", "timestamp", "localtime", "mktime", "ctime", "astimezone", "today", "now")
)
_STARTS_GIT: Final = frozenset(
    ("subprocess", "check_output", "run", "Popen", "popen", "system", "getoutput", "Repo")
)
_ASKS_GIT: Final = re.compile(
    rf"{git_repository.QUESTION.pattern}|\['git'|search_parent_directories"
)
_REFLECTION: Final = frozenset(("__subclasses__", "globals"))
_OWN_SOURCE: Final = frozenset(("co_filename", "getsource", "getsourcefile", "getframeinfo"))
# Names with which code looks into its own module.
_OWN_MODULE: Final = (
    {"modules", "__name__"},
    {"__main__"},
    {"getmodule"},
    {"testmod"},
    {"unittest", "main"},
    {"loadTestsFromName"},
)
_NUMPY_ERRORS: Final = frozenset(("raise", "call"))  # the modes of `seterr` that change a result


class _Watched(NamedTuple):
    """What a function may read, and the caller may change between any two calls."""

    variables: list[str]
    numpy: set[str]  # which of `seed` and `seterr` matter to it
    logging: set[str]  # the settings of it that only this process makes
    has_decimals: bool = False
    words: frozenset[str] = frozenset()  # the short constants of the program's source
    read_early: frozenset[str] = frozenset()  # by imports, perhaps before the program set them
    hashing: frozenset[str] = frozenset()  # those of `_HASHING` that it uses
    sets_decimals: bool = False


_watched: dict[tuple[CodeType, bool, bool, int], _Watched] = {}
_reached: WeakKeyDictionary[FunctionType, set[str]] = WeakKeyDictionary()
_searched: set[tuple[CodeType, str, bool, int]] = set()  # for generators


def warn(
    task: Task[..., Any], args: Sequence[Any], contents: Contents | None, *, code: Sequence[object]
) -> dict[str, str]:
    """Check each call, and return the variables that it inherits. `contents` and `code`: what its
    arguments hold."""
    variables: dict[str, str] = {}
    for outer in inherited.running:
        variables = {
            name: value
            for name, value in outer.variables.items()
            if os.environ.get(name) == value and not _is_given(task, name)
        }
    is_by_value, called = task.is_by_value, None
    if contents is not None and _is_outside_of_calls():
        _warn_of_paths(contents)
    if contents is not None and task._template.cache_ms:
        cached_paths.warn(task.job_name, plain(task.__wrapped__), contents)
    named = task.__wrapped__, *task._maps, *filter(callable, args[:3] if is_by_value else ())
    held = _held(named, code) if len(code) > 1 else ()
    for part in code if is_by_value and len(code) > 1 else ():  # such as an argument's methods
        if type(part) is FunctionType and part.__globals__.get("__name__") == "__main__":
            _warn_of_reflection(part.__code__)
    for given in (*named, *held):
        if given is operator.call or type(one := plain(given)) is not FunctionType:
            continue
        is_titans = str(one.__module__).startswith("titan.")
        called = called or (None if is_titans else one)
        if not (task._carries_globals or is_titans or one in held):
            beside = (*code, task.setup, None if given is one else given)
            _warn_of_globals(one, beside, is_by_value=is_by_value)
        if not is_titans:
            _warn_of_generators(one, is_by_value=is_by_value)
        if _is_outside_of_calls():
            env = task.task_options.get("env") or ()
            is_called = one is called or one in held
            watched = _watched_by(one, is_by_value=is_by_value, is_called=is_called)
            if task._inherits and watched.variables:
                variables |= _handed_on(watched, task)
                env = {**dict(env), **variables}
            if watched.sets_decimals and task._inherits and task.setup is None:
                task._sets_decimals = True
            if watched.hashing and not _is_given(task, hash_seed.VARIABLE):
                variables |= _hash_seed(task, watched)
            _warn_of_watched(watched, env=env, has_context=task._inherits)
    return variables


def _hash_seed(task: Task[..., Any], watched: _Watched) -> dict[str, str]:
    """This process's, if it was chosen. tox chooses a new one each time, which would defeat the cache."""
    seed = _first_variables().get(hash_seed.VARIABLE, "")
    if not sys.flags.hash_randomization:
        return {}
    if seed.isdigit() and not task._template.cache_ms:
        return {hash_seed.VARIABLE: seed}
    if "hash" in watched.hashing:
        say(
            "hash() of text is the same in all calls, but differs from this process's; if you compare "
            f"them, use hashlib or start Python with {hash_seed.VARIABLE}=0"
        )
    return {}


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


def _handed_on(watched: _Watched, task: Task[..., Any]) -> dict[str, str]:
    """The cluster stores and shows them. A name does not tell a secret, as of a `.env` file, so the
    value must be a word of the source too."""
    names = _variables_set() if library_settings.ANY in watched.variables else watched.variables
    return {
        name: os.environ[name]
        for name in sorted(names)
        if os.environ.get(name) in watched.words
        and os.environ[name] != _first_variables().get(name)
        and not (name in watched.read_early or name in OF_EVERY_JOB)
        and not (_NOT_HANDED_ON.search(name) or _is_given(task, name))
    }


def _with_words(watched: _Watched, *, is_by_value: bool) -> _Watched:
    found = programs()
    trees, script = found.values(), found.get(sys.modules["__main__"]) if is_by_value else None
    nodes = (one for tree in trees for one in ast.walk(tree) if isinstance(one, ast.Constant))
    words = filter(_WORD.fullmatch, (one.value for one in nodes if type(one.value) is str))
    early = (
        name
        for tree in trees
        for name in variables_read(tree, is_imported=True, reads=set(used_on_import(tree)))
        if tree is not script
    )
    return watched._replace(words=frozenset(words), read_early=frozenset(early))


def warn_of_initializer(task: Task[..., Any], initializer: object, contents: Contents) -> None:
    """As `warn`. What an initializer writes to its globals lasts, and generators are as in a pool."""
    if _is_outside_of_calls():
        _warn_of_paths(contents)
    if type(function := plain(initializer)) is FunctionType:
        _warn_of_globals(function, list(contents.code.values()), is_by_value=True)
        if _is_outside_of_calls():
            watched = _read_source(function, is_by_value=True, is_called=False)
            _warn_of_watched(watched, env=task.task_options.get("env") or ())


def _warn_of_paths(contents: Contents) -> None:
    note_arguments(contents.words)
    if contents.paths and (folder := script_paths.folder_named_by(contents)):
        say(
            f"an argument is an absolute path in {folder}: calls read and write their own machine's "
            "files there, not the project as it was submitted; pass a relative path, or, if a library "
            "makes it absolute, keep the data on storage that all machines share"
        )


def _warn_of_globals(function: FunctionType, beside: Sequence[Any], *, is_by_value: bool) -> None:
    is_main = function.__module__ in SCRIPTS and not is_by_value
    for one in changed_globals.reached(function, beside=beside, is_main_imported=is_main):
        if not one.was_named and ((is_sure := one.differs()) or one.is_unsure):
            one.warn(is_sure=is_sure)


def _watched_by(function: FunctionType, *, is_by_value: bool, is_called: bool) -> _Watched:
    """`is_called`: it is the function of the call, not an argument."""
    key = (function.__code__, is_by_value, is_called, len(cells_so_far()))
    if (watched := _watched.get(key)) is None:
        if len(_watched) >= _FUNCTIONS_MAX:
            _watched.clear()
        watched = _watched[key] = _read_source(
            function, is_by_value=is_by_value, is_called=is_called
        )
        if is_by_value and function.__module__ == "__main__":
            _warn_of_copies(function, watched)
        if watched.variables:
            watched = _watched[key] = _with_words(watched, is_by_value=is_by_value)
    return watched


def _warn_of_watched(watched: _Watched, *, env: Collection[str], has_context: bool = False) -> None:
    for name, (option, value) in _interpreter_options().items():
        if name not in env:
            say(f"calls run without Python's {option}; pass env={{{name!r}: {value!r}}}")
    if watched.logging and not (has_context and console.is_complete()):
        for setting in sorted(watched.logging):
            _warn_of_setting(setting)
    if watched.has_decimals and not has_context:
        _warn_of_decimals()
    if watched.numpy:
        _warn_of_numpy(watched.numpy)
    for name in watched.variables:
        if name in os.environ and name not in env:
            say(f"calls do not get the variable {name}; pass env={{{name!r}: …}}")
    if library_settings.ANY in watched.variables:
        loaded = sorted(_variables_set().difference(env, watched.variables))
        if loaded:
            say(
                f"this program has set {', '.join(loaded)}, and calls have their worker's "
                "variables; pass those that they need as env={…}"
            )


@functools.cache
def _interpreter_options() -> dict[str, tuple[str, str]]:
    """Those of this process that can change a result, by their variable."""
    found = {"PYTHONOPTIMIZE": ("-O", str(sys.flags.optimize))} if sys.flags.optimize else {}
    if any(one.startswith("e") for one in sys.warnoptions):
        found["PYTHONWARNINGS"] = "-W error", ",".join(sys.warnoptions)
    return found


def _variables_set() -> set[str]:
    """Those that this process did not start with."""
    first, now = _first_variables(), os.environ.items()
    changed = (name for name, value in now if first.get(name) != value)
    return {one for one in changed if not one.startswith(_SET_BY_LIBRARIES)}


@functools.cache
def _first_variables() -> Mapping[str, str]:
    try:
        entries = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
    except OSError:
        return ENV_AT_IMPORT
    return dict(one.partition("=")[::2] for one in entries)


def _read_source(function: FunctionType, *, is_by_value: bool, is_called: bool) -> _Watched:
    """Warns of what the source alone shows. A function of a library may call any of the user's."""
    main, found = sys.modules["__main__"], _Watched([], set(), set())
    is_session = bool(cells_so_far()) and not is_in_script()
    if not is_session and not is_in_script():
        if function.__module__ == "__main__":
            found.numpy.update(_numpy_settings(reach(function)[0]))
        return found
    is_in_main = function.__module__ == "__main__"
    is_own = is_in_main or own_file(sys.modules.get(function.__module__))
    reads = reach(function)[0] if is_own else None
    is_main_imported = is_in_main and not (is_by_value or is_session)
    trees = programs()
    if is_called:
        _warn_of_libraries(trees, function, found, is_main_imported=is_main_imported)
    script = trees.pop(main, None) if is_session else trees.get(main)
    if is_session and script is not None:
        found.variables.extend(variables_read(script, is_imported=False, reads=reads or set()))
    for module, tree in trees.items():
        is_imported = module is not main or is_main_imported
        found.variables.extend(variables_read(tree, is_imported=is_imported, reads=reads))
        if is_imported and sys.argv[1:] and _parses_arguments(tree):
            say(
                f"workers import {module.__file__} without your command line; parse that under "
                '`if __name__ == "__main__":`, and pass the values as arguments'
            )
    if reads is not None and script is not None:
        imported = [one for one in trees if one is not main or is_main_imported]
        _warn_of_process(reads)
        _warn_of_git((script, *trees.values()), reads)
        found.variables.extend(["TZ"] * bool(reads & _LOCAL_TIME and time.timezone))
        if is_in_main and not is_main_imported and not is_session:
            for name in script_paths.used_by(function, script, reads):
                say(
                    f"in calls, {name} names this machine's files, not the project as it was "
                    "submitted; use a relative path, or move the function to a module"
                )
        repeated = _called(one for it in imported for one in on_import(trees[it]))
        names = reads | {one.rpartition(".")[2] for one in repeated}
        if "seed" in reads and not _calls_seed((script, *trees.values()), reads, repeated):
            names.discard("seed")
        found.numpy.update(_numpy_settings(names))
        called = _called(one for tree in (script, *trees.values()) for one in ast.walk(tree))
        draws = _draws(names - {function.__name__}) or _may_draw((script, *trees.values()), names)
        if draws and any(one.endswith(_SEEDS) for one in called):
            _warn_of_seed()
        # An import that sets the context does so on the worker too.
        is_set = any({"getcontext", "setcontext"} & changed_on_import(trees[it]) for it in imported)
        return found._replace(
            has_decimals=not is_set and _uses_decimals(function, reads),
            sets_decimals=not reads.isdisjoint(("getcontext", "setcontext")),
            hashing=_hashing((script, *trees.values()), reads),
        )
    return found


def _warn_of_generators(function: FunctionType, *, is_by_value: bool) -> None:
    """Each call gets a copy of a script's generator, and each process makes a module's anew."""
    key = (function.__code__, function.__module__, is_by_value, len(cells_so_far()))
    if key in _searched:
        return
    if len(_searched) >= _FUNCTIONS_MAX:
        _searched.clear()
    _searched.add(key)
    is_copied = is_by_value and function.__module__ == "__main__"
    if (
        not is_copied
        and function.__module__ not in SCRIPTS
        and not is_users_module(function.__module__)
    ):
        return
    uses: list[tuple[set[str], list[Any]]] = []
    reads, _, modules = reach_apart(function, found=uses)
    for module in modules:
        if not (is_copied and module.__name__ == "__main__"):
            _warn_of_shared(module, reads)
            _warn_of_handover(module, reads)
    codes = (one for _, values in uses for one in values if type(one) is CodeType)
    seeded = {name for one in codes for name in copied_state.seeded_in(one)}
    for name in _generators(function.__globals__, reads, seeded) if is_copied else ():
        say(copied_state.warning(name))
    for module in modules:
        if not (is_copied and module.__name__ == "__main__"):
            for name in _generators(vars(module), reads, seeded):
                say(
                    f"each process gets a copy of {module.__name__}.{name}, so calls can draw the "
                    "same values; make one in each call"
                )


def _warn_of_shared(module: ModuleType, reads: set[str]) -> None:
    for name in sorted(reads & vars(module).keys()):
        if _holds_shared(vars(module)[name], depth=2):
            say(
                f"each process makes {module.__name__}.{name} anew, so calls do not share its memory, "
                "lock or queue; return what they write"
            )


def _warn_of_handover(module: ModuleType, reads: set[str]) -> None:
    """One task changes a global that another only reads. A caller's changes travel with its calls."""
    if (tree := tree_of(str(own_file(module)))) is None:
        return
    kept = library_settings.set_up_in(tree)
    written = {it: by for it, by in writers(tree).items() if it in reads and it not in kept}
    tasks = [plain(one) for one in vars(module).copy().values() if is_task(one)] if written else []
    reached = {one: _names_reached(one) for one in tasks if type(one) is FunctionType}
    callers = {one for one, names in reached.items() if names & {"submit", "map"}}
    reached |= {one: {*one.__code__.co_names} - {it.__name__ for it in reached} for one in callers}
    for name, by in written.items():
        changing = [it for it, names in reached.items() if by.keys() & {it.__name__, *names}]
        writer = next((it for it in changing if it not in callers), None)
        reader = next((it for it in reached if name in reached[it] and it not in changing), None)
        if writer and reader and not isinstance(vars(module).get(name, sys), ModuleType):
            say(
                f"each process has its own {name}, so {reader.__name__} may not see what a call of "
                f"{writer.__name__} has changed in it; return the change"
            )


def _holds_shared(value: Any, *, depth: int) -> bool:
    kind = type(value)
    owner = value if issubclass(kind, type) else kind
    parts: Iterable[object] = ()
    if kind in (list, tuple, dict):
        parts = value.values() if kind is dict else value
    elif kind is FunctionType or is_task(value):
        parts = getattr(plain(value), "__defaults__", None) or ()
    elif is_users_module(owner.__module__):
        parts = vars(value).values() if kind.__dictoffset__ else ()
    first = [*islice(parts, _PARTS_MAX if depth else 0)]
    return is_shared_by_fork(value) or any(_holds_shared(one, depth=depth - 1) for one in first)


def _generators(scope: Mapping[str, Any], reads: set[str], seeded: set[str]) -> Iterator[str]:
    """`Faker.seed` seeds all objects of that class."""
    for name in sorted(reads & scope.keys() - seeded):
        if (kind := type(scope[name])).__name__ in seeded:
            continue
        if kind.__name__ in copied_state.GENERATORS and not is_users_module(kind.__module__):
            yield name


def _warn_of_cache(name: str, cached: Any, tree: ast.Module) -> None:
    """A script's cached function arrives empty. That matters if it would now give other results."""
    if not cached.cache_info().currsize or type(cached.__wrapped__) is not FunctionType:
        return
    reads_outside = not reach(cached.__wrapped__)[0].isdisjoint(_OUTSIDE)
    if reads_outside or name in touched(ast.walk(tree)).results:
        say(f"calls run {name}() anew, without its cached result; pass that as an argument")


def _warn_of_copies(function: FunctionType, watched: _Watched) -> None:
    """Each call of a script's function gets its own copy of the globals that it names, and no others."""
    reads, scope = reach(function)[0], function.__globals__
    main = sys.modules["__main__"]
    tree = programs().get(main) or ast.Module([], [])
    kept = library_settings.set_up_in(tree)
    for name, by in writers(tree).items():
        is_data = name in scope and not isinstance(scope[name], ModuleType | type(os.environ))
        if is_data and name not in kept and name in reads and not reads.isdisjoint(by):
            say(copied_state.warning(name))
    for name in sorted(reads & scope.keys()):
        one = scope[name]
        if issubclass(type(one), logging.Logger) and (one.handlers or (one.level and one.parent)):
            watched.logging.add(f"level and handlers of {name}")
        if type(one) is functools._lru_cache_wrapper and one.__module__ == "__main__":
            _warn_of_cache(name, one, tree)
        if dropped := _dropped_by_pickle(scope[name]):
            say(
                f"each call gets a copy of {name}, whose __getstate__ leaves out {dropped!r}; "
                "keep it in a module"
            )
    for name, held in differing_copies(scope, reads, tree):
        say(f"calls get a copy of {name}, which holds {held}; make it in a module or in the call")
    for name in script_imports.found_elsewhere(scope, reads):
        say(f"workers may import another module as {name}; keep it in a folder on sys.path")
    for name in script_imports.for_their_effect(tree) if is_in_script() else ():
        if name not in reads:
            say(f"calls do not import {name}; if it registers a plug-in, import it in the function")
    if _looks_into_script(tree, reads):
        say(
            f"in calls, the script's module is empty, so {function.__name__} finds none of its "
            "functions, classes or tests there; move them to a module"
        )
    for name in sorted(reads & _OWN_SOURCE):
        say(f"in calls, {name} does not find the script's file; move the code to a module")
    uses: list[tuple[set[str], list[Any]]] = []
    reach_apart(function, found=uses)
    codes = {one for _, values in uses for one in values if type(one) is CodeType}
    sent = reads.union(*(looked_up_by(one).names for one in codes))
    for name in sorted(_in_formulas(tree) & scope.keys() - sent) if reads & FORMULAS else ():
        say(f"in calls, a formula may not find {name}; write the formula in the function")
    is_file = is_in_script() and not cells_so_far()
    for one in codes:
        if one.co_filename == function.__code__.co_filename or not is_file:
            _warn_of_reflection(one)


@functools.lru_cache(maxsize=_FUNCTIONS_MAX)
def _warn_of_reflection(code: CodeType) -> None:
    """For a script's code that travels by value."""
    used = _REFLECTION.intersection(code.co_names)
    if (asked := looked_up_by(code)).names and not asked.is_open:
        used -= {"globals"}
    used |= {"eval", "exec"} & globals_named_by(code) - vars(sys.modules["__main__"]).keys()
    if used:
        say(f"in calls, {min(used)}() finds only what {code.co_name} names; move it to a module")


def _in_formulas(tree: ast.Module) -> set[str]:
    texts = (str(one.value) for one in ast.walk(tree) if isinstance(one, ast.Constant))
    return {
        it for one in texts if "\n" not in one for it in re.findall(r"(\w+)[\w.]*+\(", one[:500])
    }


def _dropped_by_pickle(value: object) -> str:
    """An attribute with data that the user's own `__getstate__` neither keeps nor restores; or ""."""
    kind = type(value)
    method = getattr(kind, "__getstate__", None)
    is_own = type(method) is FunctionType and is_users_module(method.__module__)
    if (
        not is_own
        or hasattr(kind, "__setstate__")
        or type(state := value.__getstate__()) is not dict
    ):
        return ""
    attributes = getattr(value, "__dict__", {}).items()
    return next((name for name, one in attributes if one is not state.get(name)), "")


def _looks_into_script(tree: ast.Module, reads: set[str]) -> bool:
    for function in (one for one in functions_in(tree) if one.name in reads):
        fields = ("id", "attr", "name", "module", "value")
        words = (getattr(one, it, None) for one in ast.walk(function) for it in fields)
        names = {one for one in words if type(one) is str}
        if any(map(names.issuperset, _OWN_MODULE)):
            return True
    return False


def _called(nodes: Iterable[ast.AST]) -> set[str]:
    """The names of the functions with global effects that these nodes call."""
    names = (ast.unparse(one.func) for one in nodes if isinstance(one, ast.Call))
    names = ("random.seed" if one == "seed" else one for one in names)
    return {one for one in names if one.endswith((*_SEEDS, "seterr"))}


def _calls_seed(trees: Iterable[ast.Module], reads: set[str], repeated: set[str]) -> bool:
    """False if it only reads a value of that name. `repeated`: what imports call."""
    code = (one for tree in trees for one in functions_in(tree) if one.name in reads)
    called = _called(it for one in code for it in ast.walk(one)) | repeated
    return "<lambda>" in reads or any(f".{one}".endswith(".seed") for one in called)


def _draws(reads: set[str]) -> bool:
    """Whether a function seems to use a global generator of random numbers without seeding it."""
    return bool(reads & _DRAWS) and not reads & _OWN_RANDOMNESS


def _may_draw(trees: Iterable[ast.Module], reads: set[str]) -> bool:
    """Through a library that falls back on a global generator, and is given no seed."""
    libraries, keywords = set[str](), set[object]()
    for tree in trees:
        libraries.update(
            it for name, it in library_settings.imported(tree).items() if name in reads
        )
        code = (one for one in functions_in(tree) if one.name in reads)
        keywords.update(it.arg for one in code for it in ast.walk(one) if type(it) is ast.keyword)
    is_seeded = reads & _OWN_RANDOMNESS or keywords & {"random_state", "seed", "rng", "generator"}
    return not is_seeded and ("fit" in reads or any(map(_RANDOMIZED.match, libraries)))


def _numpy_settings(reads: set[str]) -> Iterator[str]:
    if reads & {"np", "numpy"} and "random" in reads and _draws(reads):
        yield "seed"
    if not reads & {"seterr", "errstate"}:  # an argument may be an array
        yield "seterr"


def _warn_of_numpy(settings: set[str]) -> None:
    numpy = sys.modules.get("numpy")
    if numpy and "seterr" in settings and not _NUMPY_ERRORS.isdisjoint(numpy.geterr().values()):
        say("calls do not get this process's numpy.seterr; use numpy.errstate in the function")
    get = getattr(sys.modules.get("numpy.random"), "get_bit_generator", None)
    # `numpy.random.seed` discards the generator's seed sequence.
    if get and "seed" in settings and getattr(get(), "seed_seq", True) is None:
        _warn_of_seed()


def _warn_of_seed() -> None:
    say("calls do not get this process's random seed; pass a seed or a generator as an argument")


def _warn_of_process(reads: set[str]) -> None:
    for name in sorted(reads & {"current_process", "parent_process", "getppid"}):
        say(
            f"each call runs in a main process, so {name}() does not identify a pool or its workers"
        )
    if reads & {"st_mode", "umask"} and _has_own_umask():
        _warn_of_setting("os.umask")
    if {"sys", "argv"} <= reads or (sys.argv[1:] and reads & {*_PARSERS} - {"argv"}):
        say("calls do not get your command line in sys.argv; pass the values as arguments")


def _uses_decimals(function: FunctionType, reads: set[str]) -> bool:
    """Its arguments may be decimals whatever it names, but then the user's source names them."""
    trees = programs([sys.modules.get(function.__module__) or sys.modules["__main__"]]).values()
    return "decimal" in sys.modules and (
        "Decimal" in reads or any("decimal" in used_on_import(tree) for tree in trees)
    )


def _warn_of_decimals() -> None:
    decimal = sys.modules["decimal"]
    now, usual = decimal.getcontext(), decimal.DefaultContext
    if (now.prec, now.rounding) != (usual.prec, usual.rounding):
        say("calls do not get this process's decimal context; set it inside the function")


def _warn_of_libraries(
    trees: Mapping[ModuleType, ast.Module],
    function: FunctionType,
    found: _Watched,
    *,
    is_main_imported: bool,
) -> None:
    """Adds the settings that the call may be given to `found`."""
    reads, modules = reach(function)
    main = sys.modules["__main__"]
    modules = [one for one in modules if one is not main or is_main_imported]
    names = imported_for((function,), modules, reads)
    if "__subclasses__" in reads:
        _warn_of_subclasses((one for one in trees if one.__name__ not in names), reads)
    repeated = [one for one in trees if one.__name__ in names]
    for setting in library_settings.left_behind(trees, repeated=repeated, reads=reads):
        if setting == library_settings.LEVEL:
            found.logging.add(setting)
        elif (name := setting.removeprefix(library_settings.VARIABLE)) == setting:
            _warn_of_setting(setting)
        elif not name.startswith("TITAN_"):
            found.variables.append(name)


def _warn_of_setting(setting: str) -> None:
    say(f"calls do not get this program's {setting}; if they need it, set it in the call")


def _warn_of_git(trees: Iterable[ast.Module], reads: set[str]) -> None:
    """Code that records its commit usually goes on without one."""
    code = (one for tree in trees for one in functions_in(tree) if one.name in reads)
    if not reads & _STARTS_GIT or not any(_ASKS_GIT.search(ast.unparse(one)) for one in code):
        return
    if (top := work_tree_of(Path.cwd())) is not None and not git_repository.is_sent(top):
        say(
            f"calls get the Git repository only with the line {git_repository.RULE} in .titanignore"
        )


def _has_own_umask() -> bool:
    try:
        return b"Umask:\t0022" not in Path("/proc/self/status").read_bytes()
    except OSError:
        return False


def _warn_of_subclasses(left_out: Iterable[ModuleType], reads: set[str]) -> None:
    for module in left_out:
        for name, one in vars(module).copy().items():
            is_own = issubclass(type(one), type) and one.__module__ == module.__name__
            if (
                is_own
                and name not in reads
                and any(it.__name__ in reads for it in one.__mro__[1:-1])
            ):
                say(
                    f"in calls, __subclasses__() does not find {module.__name__}.{name}; "
                    "define it in a module that the function imports"
                )


@functools.cache
def _is_outside_of_calls() -> bool:
    return "TITAN_CALL_FOLDER" not in os.environ


def _parses_arguments(tree: ast.Module) -> bool:
    return any(isinstance(one, ast.Attribute) and one.attr in _PARSERS for one in on_import(tree))
