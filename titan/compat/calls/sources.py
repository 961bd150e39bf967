"""What the source of the user's modules says about their globals."""

# ruff: noqa: PLC0414 - the other modules of this package use these names from here
from __future__ import annotations

import ast
import contextlib
import functools
import os
import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from titan.common import syntax_trees
from titan.compat.calls import imports
from titan.compat.calls.summaries import SourceTree, summarized
from titan.sdk.user_code.loaded_code import SCRIPTS, _is_users
from titan.sdk.user_code.loaded_code import functions_of as functions_of
from titan.sdk.user_code.loaded_code import is_task as is_task
from titan.sdk.user_code.loaded_code import own_file as own_file
from titan.sdk.user_code.loaded_code import plain as plain
from titan.sdk.user_code.projects import _without_task, is_users_module

_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
FILES_MAX: Final = 4096
_CELLS_MAX: Final = 4096
_WITHOUT_CODE: Final = frozenset((type(None), bool, int, float, str, bytes))
_CONTAINERS: Final = frozenset((dict, list, tuple, set, frozenset))
_IMPORTS_BY_NAME: Final = frozenset(("import_module", "__import__"))
_MUTATORS: Final = frozenset((
    "add", "append", "appendleft", "clear", "discard", "extend", "insert", "pop", "popitem", "popleft",
    "remove", "reverse", "setdefault", "sort", "update", "fill", "resize", "fit", "partial_fit",
    "fit_transform", "set_params", "load_state_dict",
))  # fmt: skip
_CHANGE_FIRST_ARGUMENT: Final = frozenset(
    ("shuffle", "copyto", "fill_diagonal", "heappush", "heappop", "heapify", "insort", "setattr")
)
_ONLY_READ: Final = frozenset((
    "print", "len", "range", "str", "repr", "int", "float", "bool", "sum", "min", "max", "sorted",
    "list", "tuple", "set", "dict", "enumerate", "zip", "isinstance", "submit", "map", "dumps", "info",
))  # fmt: skip


class Touched(NamedTuple):
    """The names of globals and attributes that code may change."""

    changed: set[str]  # it assigns them, or changes them in place
    called: set[str]
    aliased: set[str]  # it gives them, or a part of them, to a variable or a function
    whole: set[str]  # the same, without their parts
    results: set[str]  # the functions whose result it changes in place
    made_by: set[tuple[str, str]]  # a variable, and a function whose result it is given


def tree_of(file: str) -> ast.Module | None:
    """The file as it is now: a notebook may have edited and reloaded it."""
    with contextlib.suppress(OSError):
        return _parsed(file, os.stat(file).st_mtime_ns)  # noqa: PTH116 - once per module
    return None


def cells_so_far() -> list[str]:
    """What IPython has run, as Python."""
    cells = vars(sys.modules["__main__"]).get("In")
    return cells if type(cells) is list else []


@functools.lru_cache(maxsize=FILES_MAX)
def _parsed(file: str, _changed_ns: int) -> ast.Module | None:
    with contextlib.suppress(OSError, SyntaxError, ValueError):
        _check_syntax(tree := SourceTree(file))
        return tree
    return None


@summarized
def _check_syntax(tree: ast.Module) -> int:
    return len(tree.body)


@functools.lru_cache(maxsize=2)
def of_cells(count: int) -> ast.Module:
    """The first cells of a notebook as one script."""
    body: list[ast.stmt] = []
    for cell in cells_so_far()[:count]:
        body += _statements(str(cell))
    return ast.Module(body, [])


@functools.lru_cache(maxsize=_CELLS_MAX)
def _statements(cell: str) -> list[ast.stmt]:
    with contextlib.suppress(SyntaxError, ValueError):
        return syntax_trees.parse(cell).body
    return []


@functools.cache
def is_in_script() -> bool:
    """Whether the main module is a file of the user's."""
    return own_file(sys.modules["__main__"]) is not None


def programs(more: Iterable[ModuleType] = ()) -> dict[ModuleType, ast.Module]:
    """The script or notebook, the loaded modules beside it, and those of `more`, each with its source."""
    main, modules, found = sys.modules["__main__"], list(more), {}
    if is_in_script() or cells_so_far():
        folder = Path(str(main.__file__)).parent if is_in_script() else Path.cwd()
        for name, module in sys.modules.copy().items():
            file = own_file(module) if is_users_module(name) and name != "__mp_main__" else None
            if file is not None and file.is_relative_to(folder):
                modules.append(module)
        if not is_in_script():
            found[main] = of_cells(len(cells_so_far()))
    for module in modules:
        if (file := own_file(module)) and (tree := tree_of(str(file))) is not None:
            found[module] = tree
    return found


def is_guard(statement: ast.stmt) -> bool:
    """Whether it is `if __name__ == "__main__":`."""
    return isinstance(statement, ast.If) and "__name__" in ast.unparse(statement.test)


def walk(node: ast.AST) -> Iterator[ast.AST]:
    """What runs with the statement."""
    if not isinstance(node, _DEFINITIONS):
        yield node
        for child in ast.iter_child_nodes(node):
            yield from walk(child)


def decorations(statement: ast.stmt) -> Iterator[ast.AST]:
    """The decorators of a definition, as the calls that they are."""
    return (ast.Call(one, [], []) for one in getattr(statement, "decorator_list", ()))


def on_import(tree: ast.Module) -> list[ast.AST]:
    """What runs when the module is imported."""
    return [one for statement in tree.body if not is_guard(statement) for one in walk(statement)]


@summarized
def literals(tree: ast.Module) -> dict[tuple[str, ...], object]:
    """The globals and class attributes that an import sets to a literal."""
    mentions = Counter(one.id for one in on_import(tree) if isinstance(one, ast.Name))
    scopes: list[tuple[tuple[str, ...], list[ast.stmt]]] = [((), tree.body)]
    scopes += [((one.name,), one.body) for one in tree.body if isinstance(one, ast.ClassDef)]
    filled = {name for name, ones in writers(tree).items() if any(map(mentions.get, ones))}
    return {
        (*owner, name): literal
        for owner, body in scopes
        for name, literal in _literals(body)
        if mentions[name] == 1 and name not in filled
    }


def differs(value: object, literal: object) -> bool:
    """A class may have replaced its attribute, as dataclasses do with slots."""
    if hasattr(value, "__get__"):
        return False
    try:
        return type(value) is not type(literal) or bool(value != literal)
    except (TypeError, ValueError):  # it holds an array
        return True


def _literals(body: list[ast.stmt]) -> Iterator[tuple[str, object]]:
    for statement in body:
        match statement:
            case (
                ast.Assign(targets=[ast.Name(id=name)], value=value)
                | ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value)
            ):
                with contextlib.suppress(ValueError, TypeError):
                    yield name, ast.literal_eval(value)


def reach(function: FunctionType, *others: object) -> tuple[set[str], list[ModuleType]]:
    """Its name, the globals and attributes that it uses, and the user's modules that they may be in.

    Also through the user's other functions, and through `others`, which are functions or classes.
    """
    used, defined, modules = reach_apart(function, *others)
    return used | defined, modules


def reach_apart(
    function: FunctionType, *others: object, found: list[tuple[set[str], list[Any]]] | None = None
) -> tuple[set[str], set[str], list[ModuleType]]:
    """As `reach`: first the names that the code uses, then those of its own functions and classes.

    `found` gets the names and the values that each function uses, and its code.
    """
    every: set[str] = set()
    functions = list({function: None, **{it: None for one in others for it in functions_of(one)}})
    names, seen = {one.__name__ for one in functions}, set(functions)
    modules = {sys.modules.get(one.__module__): None for one in others if isinstance(one, type)}
    names.update(one.__name__ for one in others if isinstance(one, type))
    for one in functions:
        codes, used = [one.__code__], set[str]()
        for code in codes:
            codes += [it for it in code.co_consts if isinstance(it, CodeType)]
            used.update(code.co_names)
            if "getattr" in code.co_names or "hasattr" in code.co_names:
                used.update(it for it in code.co_consts if type(it) is str and it.isidentifier())
        every |= used
        modules[sys.modules.get(one.__globals__.get("__name__", ""))] = None
        values: list[Any] = [one.__globals__.get(name) for name in used] + _cells(one)
        values += [sys.modules.get(name) for name in used]  # imported inside of the function
        if package := one.__globals__.get("__package__"):
            values += [sys.modules.get(f"{package}.{name}") for name in used]
        if not _IMPORTS_BY_NAME.isdisjoint(used):
            values += [it for name, it in sys.modules.copy().items() if is_users_module(name)]
        searched: set[int] = set()
        for value in values:
            if id(value) in searched or type(value) in _WITHOUT_CODE:
                continue
            searched.add(id(value))
            if type(value) is ModuleType and is_users_module(value.__name__):
                modules[value] = None
                values += [vars(value).get(name) for name in used]
            elif type(value) in _CONTAINERS:
                items = [*value, *value.values()] if type(value) is dict else list(value)
                values += () if _WITHOUT_CODE.issuperset(map(type, items)) else items
                continue
            elif not callable(value):  # only its class has code
                values.append(type(value))
                continue
            kind: Any = value if issubclass(type(value), type) else type(value)
            for base in filter(_is_users, kind.__mro__):
                modules[sys.modules.get(base.__module__)] = None
                names.add(base.__name__)
            new = [it for it in functions_of(value) if it not in seen and _is_users(it)]
            seen.update(new)
            functions += new
        if found is not None:
            constants = (it for code in codes for it in code.co_consts)
            found.append(
                (used, [*values, *constants, one.__code__, *(one.__kwdefaults__ or {}).values()])
            )
    names.update(one.__name__ for one in functions)
    users = [one for one in modules if one is not None and is_users_module(one.__name__)]
    return every, names, users


def _cells(function: FunctionType) -> list[Any]:
    found = [*(function.__defaults__ or ())]
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # not assigned yet
            found.append(cell.cell_contents)
    return found


def imported_for(
    code: Iterable[object], modules: Iterable[ModuleType], reads: Collection[str]
) -> set[str]:
    """The modules that a worker imports for these functions and classes. The rest is from `reach`.

    Those reached only through another's data, such as plug-ins in a registry, are not among them.
    """
    if not _IMPORTS_BY_NAME.isdisjoint(reads):
        return imported_by(modules)
    values = [*code]
    for scope in (vars(sys.modules[one]) for one in SCRIPTS if one in sys.modules):
        values += [scope[name] for name in reads if name in scope]
    values += [it for one in values if type(one) is FunctionType for it in _cells(one)]
    named = {*reads, *map(_module_of, values)}
    return imported_by(
        one
        for one in modules
        if not named.isdisjoint((one.__name__, *one.__name__.split(".")[-1:]))
    )


def _module_of(value: Any) -> str:
    if type(value) is ModuleType:
        return value.__name__
    owner = plain(value) if callable(value) and not issubclass(type(value), type) else value
    return (owner if issubclass(type(owner), FunctionType | type) else type(value)).__module__


def imported_by(modules: Iterable[ModuleType]) -> set[str]:
    """The names of these modules, and of those that importing them imports."""
    names = [one.__name__ for one in modules]
    for name in names:
        module = sys.modules[name]
        tree = tree_of(str(file)) if (file := own_file(module)) else None
        seen = imports.of(module)
        found = [name.rpartition(".")[0], *(seen.nested if seen else ())]
        found += _imports_in(tree, module.__package__ or "") if tree else ()
        names += {
            one for one in found if one in sys.modules and one not in names and is_users_module(one)
        }
    return set(names)


@summarized
def _imports_in(tree: ast.Module, package: str) -> list[str]:
    found: list[str] = []
    for one in on_import(tree):
        if isinstance(one, ast.Import):
            found += [it.name for it in one.names]
        elif isinstance(one, ast.ImportFrom):
            above = package.rsplit(".", one.level - 1)[:1] if one.level else []
            base = ".".join(filter(None, (*above, one.module)))
            found += [base, *(f"{base}.{it.name}" for it in one.names)]
    return found


@functools.lru_cache(maxsize=FILES_MAX)
def functions_in(tree: ast.Module) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    """At any depth."""
    return [
        one for one in ast.walk(tree) if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)
    ]


@summarized
def writers(tree: ast.Module) -> dict[str, dict[str, bool]]:
    """By global, the functions of its module that seem to change it, and whether each has parameters."""
    found: dict[str, dict[str, bool]] = {}
    for function in functions_in(tree):
        nodes = list(ast.walk(function))
        declared = {name for one in nodes if isinstance(one, ast.Global) for name in one.names}
        assigned, arguments = _stored(nodes), {one.arg for one in nodes if isinstance(one, ast.arg)}
        changed = {path[0] for one in nodes for path in map(_path, _targets(one)) if path}
        for name in (declared & assigned) | (changed - ((assigned | arguments) - declared)):
            found.setdefault(name, {})[function.name] = bool(arguments)
    return found


def touched(nodes: Iterable[ast.AST]) -> Touched:
    """What these nodes may change."""
    found = Touched(set(), set(), set(), set(), set(), set())
    for node in nodes:
        given: list[ast.expr] = []
        for target in _targets(node):
            found.changed.update(_path(target))
            found.results.update(_called_for(target))
        if isinstance(node, ast.Assign):
            names = _stored(node.targets)
            found.made_by.update((name, one) for name in names for one in _called_for(node.value))
        if isinstance(node, ast.Global):
            found.changed.update(node.names)
        elif isinstance(node, ast.Call):
            found.called.add(called := _name_of(node))
            if called not in _ONLY_READ:
                given = [*node.args, *(one.value for one in node.keywords)]
        elif isinstance(node, ast.Assign | ast.NamedExpr | ast.For):
            given = [node.iter if isinstance(node, ast.For) else node.value]
        for one in given:
            given += getattr(one, "elts", ())
            found.aliased.update(_path(one))
            found.whole.update(() if isinstance(one, ast.Subscript) else _path(one)[-1:])
    found.results.update(one for name, one in found.made_by if name in found.changed)
    return found


def joined(parts: Iterable[tuple[set[Any], ...]]) -> Touched:
    """Return what `touched` would for the nodes of all these parts together."""
    found = touched(())
    fields: tuple[set[Any], ...] = found
    for part in parts:
        for whole, names in zip(fields, part, strict=True):
            whole.update(names)
    found.results.update(one for name, one in found.made_by if name in found.changed)
    return found


@summarized
def function_names(tree: ast.Module) -> frozenset[str]:
    """Return the names of its functions at any depth."""
    return frozenset(function.name for function in functions_in(tree))


def _called_for(node: ast.expr) -> list[str]:
    """`["f"]` for `x.f()` and `f().a[k]`."""
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return [_name_of(node)] if isinstance(node, ast.Call) else []


@summarized
def changed_on_import(tree: ast.Module, *, after: int = 0) -> set[str]:
    """What top-level code changes or calls. `after`: a line, from which its own assignments count too."""
    nodes = [one for one in on_import(tree) if getattr(one, "lineno", 0) > after]
    decorators = (
        it for one in functions_in(tree) for it in one.decorator_list if it.lineno > after
    )
    found = touched(nodes)
    assigned = _stored(nodes) if after else set()
    return found.changed | found.called | set(map(_name_of, decorators)) | assigned


@summarized
def used_on_import(tree: ast.Module) -> set[str]:
    """The names of modules, globals and attributes in top-level code."""
    return _used(on_import(tree))


def made_of(tree: ast.Module, names: Collection[str]) -> set[str]:
    """The globals that top-level code makes of these names of other modules."""
    found: set[str] = set()
    for statement in tree.body if names else ():
        if isinstance(statement, ast.ImportFrom):
            for one in statement.names:
                taken = names if one.name == "*" else {one.name}.intersection(names)
                found.update(one.asname or name for name in taken)
        elif not is_guard(statement) and not isinstance(statement, ast.ClassDef):
            nodes = list(walk(statement))
            attributes = {one.attr for one in nodes if isinstance(one, ast.Attribute)}
            if not attributes.isdisjoint(names) or not found.isdisjoint(_used(nodes)):
                found |= _stored(nodes)
    return found


def _name_of(called: ast.expr) -> str:
    function = getattr(called, "func", called)
    return getattr(function, "attr", "") or getattr(function, "id", "")


def _used(nodes: Iterable[ast.AST]) -> set[str]:
    texts = (getattr(one, it, None) for one in nodes for it in ("id", "attr", "name", "module"))
    return {part for text in texts if isinstance(text, str) for part in text.split(".")}


def _stored(nodes: Iterable[ast.AST]) -> set[str]:
    return {one.id for one in nodes if isinstance(one, ast.Name) and type(one.ctx) is not ast.Load}


def _path(node: ast.expr) -> list[str]:
    """`["x", "a"]` for `x.a` and `x.a[k].b`."""
    path: list[str] = []
    while isinstance(node, ast.Attribute | ast.Subscript):
        path = [node.attr, *path] if isinstance(node, ast.Attribute) else []
        node = node.value
    return [node.id, *path] if isinstance(node, ast.Name) else []


def _targets(node: ast.AST) -> Iterator[ast.expr]:
    if isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
        yield node
    elif isinstance(node, ast.AugAssign) and isinstance(node.target, ast.Name):
        yield node.target
    elif isinstance(node, ast.Call):
        name = _name_of(node)
        given = {one.arg: one.value for one in node.keywords}
        is_torch_style = name.endswith("_") and not name.startswith("_")
        is_in_place = name in _MUTATORS or is_torch_style or "inplace" in given
        if is_in_place and isinstance(node.func, ast.Attribute):
            yield node.func.value
        if name in _CHANGE_FIRST_ARGUMENT:
            yield from node.args[:1]
        if "out" in given:
            yield given["out"]


def assigned_name(function: Any) -> str:
    """The global that an import of its module sets to it or to a task of it, and nothing else sets."""
    scope = vars(sys.modules[function.__module__])
    tree = tree_of(str(scope.get("__file__")))
    names = _assigned_once(tree) if tree else ()
    wanted = _without_task(function)
    return next((one for one in names if _without_task(scope.get(one)) is wanted), "")


@functools.lru_cache(maxsize=256)
def _assigned_once(tree: ast.Module) -> list[str]:
    names = (one for one in ast.walk(tree) if isinstance(one, ast.Name))
    stores = Counter(one.id for one in names if isinstance(one.ctx, ast.Store))
    found = []
    for statement in tree.body:
        match statement:
            case ast.Assign(targets=[ast.Name(id=name)]) if stores[name] == 1:
                found.append(name)
    return found
