"""A script's function that uses a global which cannot be pickled, such as an agent or a client.

Workers import the script to make such objects. The other globals that the call may read still travel. The
source must show that this process has not changed what the import makes.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import os
import re
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Set
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from titan.calls import libraries, script_classes
from titan.calls.class_ids import id_of
from titan.calls.library_objects import is_graph_with_memory
from titan.calls.pickles import serialize
from titan.calls.variables import SCRIPT_MODULE, globals_named_by
from titan.common.shared_memory import is_local_handle
from titan.common.user_log import warn
from titan.compat.calls import sources
from titan.compat.calls.as_imported import is_main_guard, source_of
from titan.compat.calls.module_state import Values
from titan.errors import UserError
from titan.sdk.fingerprint import of_content
from titan.sdk.futures import imported_script as released
from titan.sdk.graph.task import by_its_name
from titan.sdk.user_code.projects import home_of, main_name
from titan.spec.call_values import CannotTravel

_SCALARS: Final = (type(None), bool, int, float, str, bytes)
_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_SUBMITS: Final = ("submit", "map", "options")
_RUNS: Final = frozenset((
    "run", "run_sync", "run_stream", "iter", "invoke", "ainvoke", "stream", "astream", "get_graph",
))  # fmt: skip
_AGENTS: Final = ("pydantic_ai.", "langgraph.", "titan.integrations.langgraph.")
_OF_THE_COMMAND: Final = frozenset(("argv", "parse_args", "parse_known_args", "stdin", "getpass"))
SECRET: Final = re.compile("(key|key_id|token|secret|password)$", re.IGNORECASE)


class CannotImport(Exception):
    """Why importing the script is no way out."""


class _Statement(NamedTuple):
    """The globals of one at the top level."""

    node: ast.stmt
    binds: frozenset[str]
    uses: frozenset[str]  # while it runs
    reads: frozenset[str]  # in its functions


class _Study(NamedTuple):
    statements: list[_Statement]  # on which the function depends
    bound: frozenset[str]
    used: frozenset[str]
    read: frozenset[str]


class Imported:
    """Pickles as the function of the imported script. Raises `CannotImport`.

    `values`: the script's globals that travel. `functions`: those of the script that the call may run.
    """

    def __init__(self, function: Any) -> None:
        tree, scope = source_of(function), getattr(function, "__globals__", {})
        if tree is None or function.__module__ != "__main__" or main_name():
            raise CannotImport("")
        _check_script(tree, function)
        self.__wrapped__, self.__module__ = function, SCRIPT_MODULE
        study = _study(tree, function.__qualname__.partition(".")[0], scope)
        names = sorted((study.used | study.read) & scope.keys() - {"__name__", "__file__"})
        self.functions = [scope[one] for one in names if sources.functions_of(scope[one])]
        sent = [one for one in names if _is_sent(one, scope[one], study)]
        self.values: Values = {(SCRIPT_MODULE, (one,)): scope[one] for one in sent}
        made = {one: scope[one] for one in names if one not in sent}
        if unbound := sorted(made.keys() - study.bound):
            raise CannotImport(f"importing the script does not make {unbound[0]!r}")
        if any(is_graph_with_memory(one) or is_local_handle(one) for one in made.values()):
            raise CannotImport("")  # each process would have its own memory
        _check_caller(tree, made, study, scope)
        self.expected = {
            name: of_content(one)
            for name, one in made.items()
            if type(one) in _SCALARS and not SECRET.search(name) and str(one)[:1] != "/"
        }
        read = _variables_read(tree, study, scope, known={*sent, *self.expected})
        self.environment = {
            one: of_content(os.environ.get(one)) for one in sorted(read) if not SECRET.search(one)
        }
        warn(
            "imported_script",
            f"{function.__qualname__} uses objects that cannot be pickled, so workers import the script "
            "and make their own",
        )

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Calls the function."""
        return self.__wrapped__(*args, **kwargs)

    def key_parts(self) -> list[Any]:
        """Return what stands for it in a cache key."""
        function, classes = self.__wrapped__, script_classes.classes_of(sys.modules["__main__"])
        about = home_of(function).path, function.__qualname__, self.expected, self.environment
        return [*about, *map(id_of, classes)]

    def __reduce__(self) -> Any:
        classes = script_classes.classes_of(sys.modules["__main__"])
        copies = {one.__name__: data for one in classes if (data := _pickle_of(one))}
        name = self.__wrapped__.__qualname__
        return function_in_script, (name, self.expected, copies, self.environment)


def function_in_script(
    name: str,
    expected: Mapping[str, bytes],
    copies: Mapping[str, bytes],
    environment: Mapping[str, bytes] = {},
) -> Callable[..., Any]:
    """Runs on a worker, which has imported the script."""
    found: Any = sys.modules[SCRIPT_MODULE]
    for variable, content in expected.items():
        if of_content(getattr(found, variable, None)) != content:
            raise UserError(
                f"importing the script here gives {variable} another value than its caller has",
                hint="give the task the same env=, or pass the value as an argument",
            )
    for variable, content in environment.items():
        if of_content(os.environ.get(variable)) != content:
            raise UserError(
                f"the script builds on ${variable}, which has another value here than for its caller",
                hint="give the task the same env=, or pass the value as an argument",
            )
    script_classes.return_as(copies)
    found = functools.reduce(getattr, name.split("."), found)
    function: Callable[..., Any] = found.__wrapped__ if sources.is_task(found) else found
    return function


def can_pickle(value: object) -> bool:
    """By cloudpickle."""
    try:
        serialize(value, "", with_code=True)
    except CannotTravel:
        return False
    return True


@functools.lru_cache(maxsize=256)
def _pickle_of(kind: type) -> bytes:
    with contextlib.suppress(CannotTravel):  # then no function that travels by value can name it
        return bytes(serialize(kind, "", with_code=True))
    return b""


def _is_code(value: object) -> bool:
    return issubclass(type(value), type | FunctionType | ModuleType) or sources.is_task(value)


def _is_sent(name: str, value: object, study: _Study) -> bool:
    """What the import has used may be part of an object that it has made."""
    return (
        name not in study.used
        and not (name in study.bound and _is_code(value))
        and can_pickle(value)
    )


def _check_script(tree: ast.Module, function: Any) -> None:
    guards = [one for one in tree.body if is_main_guard(one)]
    frame, line = sys._current_frames().get(threading.main_thread().ident or 0), 0
    while frame is not None:
        if frame.f_code.co_name == "<module>" and frame.f_globals is function.__globals__:
            line = frame.f_lineno
        frame = frame.f_back
    if not any(not line or one.lineno <= line <= (one.end_lineno or 0) for one in guards):
        raise CannotImport(
            'workers can import the script if it submits under `if __name__ == "__main__":`'
        )
    if by_its_name(function) is None:
        raise CannotImport("workers can import the script only for a task at its top level")
    classes = [one.name for one in ast.walk(tree) if isinstance(one, ast.ClassDef)]
    if any(classes.count(one) > 1 for one in classes):
        raise CannotImport("workers can import the script only if its classes have different names")
    outside = (it for one in _statements(tree) for it in sources.walk(one.node))
    if any({getattr(one, "attr", ""), getattr(one, "id", "")} & _OF_THE_COMMAND for one in outside):
        raise CannotImport("workers cannot import a script whose top level reads the command line")


@functools.lru_cache(maxsize=2)
def _statements(tree: ast.Module) -> list[_Statement]:
    import dis

    found = []
    for node in (one for one in tree.body if not is_main_guard(one)):
        code = compile(ast.Module([node], []), "", "exec", dont_inherit=True)
        steps = list(dis.get_instructions(code))
        inner = (globals_named_by(one) for one in code.co_consts if isinstance(one, CodeType))
        uses = {one.argval for one in steps if one.opname in ("LOAD_NAME", "LOAD_GLOBAL")}
        uses |= {one.id for one in _names(sources.walk(node)) if isinstance(one.ctx, ast.Load)}
        binds = {one.argval for one in steps if one.opname in ("STORE_NAME", "STORE_GLOBAL")}
        found.append(_Statement(node, frozenset(binds), frozenset(uses), frozenset().union(*inner)))
    return found


def _names(nodes: Iterator[ast.AST]) -> Iterator[ast.Name]:
    return (one for one in nodes if isinstance(one, ast.Name))


def _study(tree: ast.Module, name: str, scope: Mapping[str, Any]) -> _Study:
    """A statement counts if it binds a name that does, or may change its object, as `@agent.tool` does."""
    left, found, names = list(_statements(tree)), [], {name}
    while True:
        objects = {one for one in names if not _is_fixed(scope.get(one))}
        if not (new := [one for one in left if one.binds & names or one.uses & objects]):
            break
        left = [one for one in left if one not in new]
        found += new
        names.update(*(one.uses | one.reads for one in new))
    bound = frozenset(_starred(tree, scope)).union(*(one.binds for one in _statements(tree)))
    used = frozenset([name]).union(*(one.uses for one in found))
    return _Study(found, bound, used, frozenset[str]().union(*(one.reads for one in found)))


def _starred(tree: ast.Module, scope: Mapping[str, Any]) -> Iterator[str]:
    """The globals that are still what `from … import *` has made them."""
    for one in tree.body:
        if isinstance(one, ast.ImportFrom) and one.names[0].name == "*":
            given = getattr(sys.modules.get(one.module or ""), "__dict__", {})
            yield from (name for name, it in scope.items() if name in given and given[name] is it)


def _variables_read(
    tree: ast.Module, study: _Study, scope: Mapping[str, Any], *, known: Set[str]
) -> set[str]:
    """The environment variables that the import may build into objects. `known`: the globals that travel
    or are compared themselves."""
    definitions = {one.name: one for one in tree.body if isinstance(one, _DEFINITIONS)}
    building = (one for one in study.statements if not one.binds or not one.binds <= known)
    nodes = [it for one in building for it in sources.walk(one.node)]
    for one in nodes:
        if isinstance(one, ast.Name) and one.id in definitions:
            nodes += ast.walk(definitions.pop(one.id))
    keys: dict[ast.AST, ast.AST] = {}
    for one in nodes:
        match one:
            case (
                ast.Subscript(value=owner, slice=key)
                | ast.Call(
                    func=ast.Attribute(value=owner, attr="get" | "setdefault"), args=[key, *_]
                )
                | ast.Call(func=owner, args=[key, *_])
                | ast.Compare(left=key, comparators=[owner])
            ):
                keys[owner] = key
    found = set()
    for one in nodes:
        value = scope.get(one.id) if isinstance(one, ast.Name) else None
        is_imported = value is os.environ or value is os.getenv
        if is_imported or getattr(one, "attr", "") in ("environ", "getenv"):
            given = keys.get(one)
            if not isinstance(given, ast.Constant):
                raise CannotImport(
                    "workers can import the script only if it reads environment variables by literal"
                    " names"
                )
            found.add(str(given.value))
    return found


def _is_fixed(value: object) -> bool:
    return type(value) in _SCALARS or _is_code(value)


def _check_caller(
    tree: ast.Module, made: Mapping[str, Any], study: _Study, scope: Mapping[str, Any]
) -> None:
    """Code that runs only here may run an agent or use a client, but not change what the import makes."""
    code: list[ast.stmt] = [one for one in tree.body if is_main_guard(one)]
    definitions = {one.name: one for one in tree.body if isinstance(one, _DEFINITIONS)}
    for statement in code:
        nodes = list(ast.walk(statement))
        methods = {one.value: one.attr for one in nodes if isinstance(one, ast.Attribute)}
        top = list(sources.walk(statement)) if is_main_guard(statement) else []
        changed = {one.id for one in _names(iter(top)) if not isinstance(one.ctx, ast.Load)}
        changed |= {it for one in nodes if isinstance(one, ast.Global) for it in one.names}
        changed |= {it.name for it in getattr(statement, "body", ()) if top and hasattr(it, "name")}
        changed |= {
            one
            for one in sources.touched(nodes).changed
            if issubclass(type(scope.get(one)), type) or _is_client(made.get(one))
        }
        reached: list[ast.stmt] = []
        for one in _names(iter(nodes)):
            value, method = made.get(one.id), methods.get(one)
            if one.id in definitions and method not in _SUBMITS:
                reached.append(definitions[one.id])
            elif method in _RUNS and _is_stateless_agent(value):
                reached += [it.node for it in study.statements if isinstance(it.node, _DEFINITIONS)]
            elif not (_is_fixed(value) or _is_client(value) or _is_decorator(one, statement)):
                changed.add(one.id)
        if names := sorted(changed & made.keys()):
            raise CannotImport(
                f"workers cannot import {names[0]!r}, which this process may have changed"
            )
        code += dict.fromkeys(one for one in reached if one not in code)


def _is_client(value: object) -> bool:
    """Tell whether it is a library's handle, such as an engine, of which each process has its own."""
    module = type(value).__module__
    is_library = libraries.is_installed(module) and not module.startswith((*_AGENTS, "titan."))
    return is_library and not can_pickle(value)


def _is_decorator(name: ast.Name, statement: ast.stmt) -> bool:
    """Of a definition at the top level, which the import repeats."""
    return any(name in ast.walk(one) for one in getattr(statement, "decorator_list", ()))


def _is_stateless_agent(value: object) -> bool:
    graph = vars(value).get("graph", value) if hasattr(value, "__dict__") else value
    parts = (getattr(graph, one, None) for one in ("store", "cache", "checkpointer"))
    is_agent = type(value).__module__.startswith(_AGENTS)
    return is_agent and not any("Memory" in type(one).__name__ for one in parts)


# Cache keys, stored calls and older workers know these by their released module.
Imported.__module__ = function_in_script.__module__ = released.__name__
