"""Whether a function, as this process has it, is certainly what a worker's import makes of its source."""

from __future__ import annotations

import ast
import contextlib
import functools
import sys
from collections import Counter
from collections.abc import Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final

from titan.calls.variables import globals_named_by
from titan.compat.calls import changed_globals, sources
from titan.compat.calls.imports import MISSING
from titan.sdk.fingerprint import is_importable
from titan.sdk.user_code.loaded_code import SCRIPTS

_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef)
_CONSTANTS: Final = (type(None), bool, int, float, str, bytes)
# Ways to a global without naming it. A function that is sent has only those that it names.
_REFLECTION: Final = frozenset((
    "globals", "eval", "exec", "query", "__globals__", "f_globals", "modules", "__main__",
    "import_module", "__import__",
))  # fmt: skip


def source_of(function: Any) -> ast.Module | None:
    """That of the module whose globals the function has."""
    module = sys.modules.get(getattr(function, "__module__", ""))
    if module is None or getattr(function, "__globals__", None) is not vars(module):
        return None
    return sources.tree_of(str(file)) if (file := sources.own_file(module)) else None


def is_as_imported(function: Any) -> bool:
    """Of a script's function: it reaches only literals, imports and other such functions, and the
    script's top level sets up nothing else."""
    if (tree := source_of(function)) is None or (bound := _bindings(tree)) is None:
        return False
    functions = [function]
    for one in functions:
        if not _is_defined_by(one, bound.get(one.__name__), tree=tree):
            return False
        for name in sorted(globals_named_by(one.__code__)):
            value, statement = one.__globals__.get(name, MISSING), bound.get(name)
            if isinstance(statement, _DEFINITIONS):
                inner: Any = value.__wrapped__ if sources.is_task(value) else value
                if getattr(inner, "__name__", None) != name:
                    return False
                functions += [inner] if inner not in functions else []
            elif (value is not MISSING or name in bound) and not _gives(
                statement, name, value, tree=tree
            ):
                return False
    reached = changed_globals.reached(function, is_main_imported=False)
    return not any(one.is_unsure or one.differs() for one in reached)


def literal_defaults(function: Any) -> set[str]:
    """The parameters whose default is the literal in its source."""
    tree = source_of(function)
    for one in sources.functions_in(tree) if tree else ():
        if _is_at(function, one):
            own = _defaults_of(function)
            return {name for name, it in _defaults_in(one) if _is(own.get(name, MISSING), it)}
    return set()


def _is_at(function: Any, node: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    first = min(one.lineno for one in (node, *node.decorator_list))
    return (node.name, first) == (function.__name__, function.__code__.co_firstlineno)


def _reflects(code: CodeType) -> bool:
    inner = (one for one in code.co_consts if isinstance(one, CodeType))
    return not _REFLECTION.isdisjoint(code.co_names) or any(map(_reflects, inner))


def _defaults_of(function: FunctionType) -> dict[str, Any]:
    names = function.__code__.co_varnames[: function.__code__.co_argcount]
    pairs = zip(reversed(names), reversed(function.__defaults__ or ()), strict=False)
    return dict(pairs) | (function.__kwdefaults__ or {})


def _defaults_in(node: ast.FunctionDef | ast.AsyncFunctionDef) -> Iterator[tuple[str, ast.expr]]:
    given = node.args
    pairs = (
        *zip(reversed(given.posonlyargs + given.args), reversed(given.defaults), strict=False),
        *zip(given.kwonlyargs, given.kw_defaults, strict=True),
    )
    return ((one.arg, default) for one, default in pairs if default is not None)


def _is(value: object, literal: ast.expr | None) -> bool:
    with contextlib.suppress(ValueError, TypeError):
        wanted = ast.literal_eval(literal or "")
        return type(value) is type(wanted) and repr(value) == repr(wanted)
    return False


def is_main_guard(statement: ast.stmt) -> bool:
    """Whether an import certainly skips all of it."""
    tests = ("__name__ == '__main__'", "'__main__' == __name__")
    is_if = isinstance(statement, ast.If) and not statement.orelse
    return is_if and ast.unparse(getattr(statement, "test", statement)) in tests


@functools.lru_cache(maxsize=8)
def _bindings(tree: ast.Module) -> dict[str, ast.stmt | None] | None:
    """The statement that makes each global, or None if several do. None if one does anything else."""
    pairs: list[tuple[str, ast.stmt]] = []
    for one in tree.body:
        match one:
            case ast.Import(names=names) | ast.ImportFrom(names=names):
                pairs += [(it.asname or it.name.partition(".")[0], one) for it in names]
            case (
                ast.FunctionDef(name=name)
                | ast.AsyncFunctionDef(name=name)
                | ast.ClassDef(name=name)
                | ast.Assign(targets=[ast.Name(id=name)])
                | ast.AnnAssign(target=ast.Name(id=name))
            ):
                pairs.append((name, one))
            case ast.Expr(value=ast.Constant()):
                pass
            case _ if not is_main_guard(one):
                return None
    counts = Counter(name for name, _ in pairs)
    return {name: one if counts[name] == 1 else None for name, one in pairs}


@functools.lru_cache(maxsize=8)
def _compiled(tree: ast.Module) -> list[CodeType]:
    constants = compile(tree, "", "exec", dont_inherit=True).co_consts
    return [one for one in constants if isinstance(one, CodeType)]


def _is_defined_by(function: Any, statement: ast.stmt | None, *, tree: ast.Module) -> bool:
    return (
        type(function) is FunctionType
        and isinstance(statement, _DEFINITIONS)
        and source_of(function) is tree
        and _is_at(function, statement)
        and not _reflects(function.__code__)
        and not vars(function)
        and function.__code__ in _compiled(tree)
        and all(type(one) in _CONSTANTS for one in _defaults_of(function).values())
        and literal_defaults(function) == _defaults_of(function).keys()
    )


def _gives(statement: ast.stmt | None, name: str, value: object, *, tree: ast.Module) -> bool:
    if name in sources.writers(tree):
        return False
    match statement:
        case ast.Assign(value=literal) | ast.AnnAssign(value=literal):
            is_fixed = type(value) in _CONSTANTS or (name,) in sources.literals(tree)
            return is_fixed and _is(value, literal)
        case ast.Import(names=names):
            modules = (
                one.name if one.asname else name for one in names if one.asname in (name, None)
            )
            return any(sys.modules.get(one) is value for one in modules)
        case ast.ImportFrom(module=str(module), names=names, level=0):
            own = next(one.name for one in names if (one.asname or one.name) == name)
            is_named = type(value) is ModuleType or (
                is_importable(value) and getattr(value, "__module__", "") not in SCRIPTS
            )
            return is_named and getattr(sys.modules.get(module), own, MISSING) is value
    return False
