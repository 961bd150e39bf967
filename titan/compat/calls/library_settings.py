"""Finds the environment variables that a program's source sets in its own process only."""

from __future__ import annotations

import ast
import functools
import re
import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from types import ModuleType
from typing import Final

from titan.compat.calls import sources
from titan.sdk.user_code.projects import is_users_module

ANY: Final = "*"
_LOADS_VARIABLES: Final = frozenset(("load_dotenv", "read_env", "load_env", "read_dotenv"))
# It returns the library's own settings, and not a new object.
_GETTER: Final = re.compile(
    r"(get|current|default|global).*(config|context|option|setting|registry|default).*",
    re.IGNORECASE,
)
_CALLS: Final = frozenset(("submit", "map", "Parallel", "compute", "run_in_executor"))
_WRAPPERS: Final = frozenset(("delayed", "partial", "task"))
_REEXPORTS_MAX: Final = 8


def left_behind(
    trees: Mapping[ModuleType, ast.Module], *, repeated: Collection[ModuleType], reads: set[str]
) -> set[str]:
    """Return their names, or `ANY`. Workers import `repeated`, and run the functions in `reads`."""
    here: list[tuple[ast.Module, ast.AST]] = []
    there: list[tuple[ast.Module, ast.AST]] = []
    for module, tree in trees.items():
        for statement in tree.body:
            is_repeated = module in repeated and not sources.is_guard(statement)
            nodes = (*sources.walk(statement), *_registrations(statement))
            (there if is_repeated else here).extend((tree, one) for one in nodes)
    here += _called_by(here, trees.values(), passed_over=reads)
    setups = {name for tree in trees.values() for name in _setups(tree)}
    for tree in trees.values():
        own = (one for one in sources.functions_in(tree) if one.name in reads | setups)
        there += ((tree, one) for function in own for one in ast.walk(function))
    there += _called_by(there, trees.values(), passed_over=())
    # A worker that loads variables again lacks the file, which projects usually ignore.
    return _settings(here) - _settings(there) | _settings(there) & {ANY}


def _registrations(statement: ast.stmt) -> Iterator[ast.Expr]:
    """Decorators that hand a definition to a library, as the statements that they stand for."""
    for one in getattr(statement, "decorator_list", ()):
        function = getattr(one, "func", one)
        if "register" in getattr(function, "attr", getattr(function, "id", "")):
            yield ast.Expr(ast.Call(function, [], []))


def _called_by(
    code: Iterable[tuple[ast.Module, ast.AST]],
    trees: Iterable[ast.Module],
    *,
    passed_over: Collection[str],
) -> list[tuple[ast.Module, ast.AST]]:
    """The code of the user's functions that this code calls, at any depth."""
    by_name: dict[str, list[tuple[ast.Module, ast.AST]]] = {}
    for tree in trees:
        for function in sources.functions_in(tree):
            is_task = any("task" in ast.unparse(one) for one in function.decorator_list)
            if not is_task and function.name not in passed_over:
                by_name.setdefault(function.name, []).append((tree, function))
    found = list(code)
    given = len(found)
    for _, node in found:
        for name in _maybe_called(node):
            for tree, called in by_name.pop(name, ()):
                found += ((tree, one) for one in ast.walk(called))
    return found[given:]


def _maybe_called(node: ast.AST) -> Iterator[str]:
    """Also a function that is handed on, as to a timer or a table of commands, unless it is submitted."""
    handed: Iterable[ast.AST] = ()
    if isinstance(node, ast.Call):
        yield (name := getattr(node.func, "attr", "") or getattr(node.func, "id", ""))
        handed = () if name in _CALLS or name in _WRAPPERS else node.args
    elif isinstance(node, ast.List | ast.Tuple | ast.Dict):
        handed = ast.iter_child_nodes(node)
    yield from (one.id for one in handed if isinstance(one, ast.Name))


def _settings(code: Iterable[tuple[ast.Module, ast.AST]]) -> set[str]:
    return {name for tree, node in code if (name := _set_by(node, tree))}


def _set_by(node: ast.AST, tree: ast.Module) -> str:
    match node:
        case ast.Subscript(ctx=ast.Store(), value=owner, slice=key):
            return _name_in(key) if _dotted(owner, _libraries(tree)) == "os.environ" else ""
        case ast.Expr(value=ast.Call(func=function, args=arguments)):
            name = _dotted(function, _libraries(tree))
            if name == "os.environ.update" or name.rpartition(".")[2] in _LOADS_VARIABLES:
                return ANY
            return _name_in(arguments[0]) if name == "os.environ.setdefault" else ""
    return ""


def _name_in(key: ast.expr) -> str:
    return str(key.value) if isinstance(key, ast.Constant) else ANY


def _dotted(node: ast.AST | None, libraries: Mapping[str, str]) -> str:
    """The full name of a library's attribute; "" for anything else."""
    if isinstance(node, ast.Attribute):
        return (owner := _dotted(node.value, libraries)) and f"{owner}.{node.attr}"
    if isinstance(node, ast.Subscript):
        return _dotted(node.value, libraries)
    if isinstance(node, ast.Call):
        name = _dotted(node.func, libraries)
        return name if _GETTER.fullmatch(name.rpartition(".")[2]) else ""
    return libraries.get(node.id, "") if isinstance(node, ast.Name) else ""


@functools.lru_cache(maxsize=sources.FILES_MAX)
def _libraries(tree: ast.Module) -> dict[str, str]:
    """What each imported name or its alias stands for, unless it is the user's own or also a variable."""
    nodes = list(ast.walk(tree))
    stored = Counter(
        one.id for one in nodes if isinstance(one, ast.Name) and isinstance(one.ctx, ast.Store)
    )
    named = ((name, _origin(full)) for name, full in imported(tree).items() if name not in stored)
    found = {name: full for name, full in named if not is_users_module(full.partition(".")[0])}
    for node in nodes:
        match node:
            case (
                ast.Assign(
                    targets=[ast.Name(id=name)],
                    value=ast.Name() | ast.Attribute() | ast.Call() as value,
                )
                | ast.For(
                    target=ast.Name(id=name), iter=ast.Tuple([value, *_]) | ast.List([value, *_])
                )
            ):
                if stored[name] == 1 and (full := _dotted(value, found)):
                    found[name] = full
    return found


@functools.lru_cache(maxsize=sources.FILES_MAX)
def imported(tree: ast.Module) -> dict[str, str]:
    """The full name of each imported one."""
    found, starred, defined = {}, dict[str, str](), set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for one in node.names:
                top = one.name.partition(".")[0]
                found[one.asname or top] = one.name if one.asname else top
        elif isinstance(node, ast.ImportFrom) and not node.level:
            found |= {one.asname or one.name: f"{node.module}.{one.name}" for one in node.names}
            if found.pop("*", "") and (module := sys.modules.get(str(node.module))):
                names = vars(module).get("__all__") or [it for it in vars(module) if it[:1] != "_"]
                starred |= {one: f"{node.module}.{one}" for one in names}
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef | ast.arg):
            defined.add(node.arg if isinstance(node, ast.arg) else node.name)
    return {name: full for name, full in starred.items() if name not in defined} | found


def _origin(full: str) -> str:
    """The library's name of what a module of the user's has imported itself."""
    for _ in range(_REEXPORTS_MAX):
        module, name = full.rpartition(".")[::2]
        file = sources.own_file(sys.modules.get(module))
        if not (file and (tree := sources.tree_of(str(file))) and name in imported(tree)):
            break
        full = imported(tree)[name]
    return full


@functools.lru_cache(maxsize=sources.FILES_MAX)
def _setups(tree: ast.Module) -> set[str]:
    """The functions that it has each process run before its calls."""
    keywords = (one for one in ast.walk(tree) if isinstance(one, ast.keyword))
    return {
        one.value.id
        for one in keywords
        if isinstance(one.value, ast.Name) and one.arg in ("initializer", "setup")
    }
