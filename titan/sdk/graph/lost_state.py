"""Warns of state in the caller's process that its calls would use, and do not get.

A forked process pool inherits globals, variables and arguments. Workers import modules anew, and skip the
script's `__main__` block. This compares the user's source with the process at a function's first call, so
it finds the usual cases, not all.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import os
import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final

from titan.sdk.graph.projects import is_installed

_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_PARSERS: Final = ("parse_args", "parse_known_args", "argv")
_OF_EVERY_JOB: Final = ("HOME", "PATH", "USER", "LOGNAME", "LANG", "TMPDIR", "PWD", "SHELL", "TZ")
_checked: set[object] = set()


def warn(function: Callable[..., Any], *, is_by_value: bool, env: Collection[str]) -> None:
    """`env`: the variables that the task declares. A function of the library stands for any."""
    key = getattr(function, "__code__", None)
    if key in _checked or not _is_in_script():
        return
    _checked.add(key)
    from titan.calls.arrival import warn_once

    main = sys.modules["__main__"]
    reads = _names_in(function) if isinstance(function, FunctionType) else None
    for module in _own_modules(Path(str(main.__file__)).parent):
        is_imported = module is not main or (not is_by_value and function.__module__ == "__main__")
        with contextlib.suppress(OSError, SyntaxError, ValueError):
            tree = ast.parse(Path(str(module.__file__)).read_bytes())
            for name in _variables(tree, is_imported=is_imported, reads=reads):
                if name not in env:
                    warn_once(f"calls do not get the variable {name}; pass env={{{name!r}: …}}")
            for name in _changed(tree, module, reads=reads) if is_imported else ():
                what = name if module is main else f"{module.__name__}.{name}"
                warn_once(
                    f"calls do not see that this process has set {what}; pass it as an argument"
                )
            if is_imported and sys.argv[1:] and _parses_arguments(tree):
                warn_once(
                    f"workers import {module.__file__} without your command line; parse that under "
                    '`if __name__ == "__main__":`, and pass the values as arguments'
                )


@functools.cache
def _is_in_script() -> bool:
    return "TITAN_CALL_FOLDER" not in os.environ and _own_file(sys.modules["__main__"]) is not None


def _own_file(module: object) -> Path | None:
    """The source of a module of the user's."""
    file = vars(module).get("__file__") if type(module) is ModuleType else None
    is_source = isinstance(file, str) and file.endswith(".py")
    return Path(file) if file and is_source and not is_installed(Path(file).resolve()) else None


def _own_modules(folder: Path) -> Iterator[ModuleType]:
    for name, module in sys.modules.copy().items():
        file = vars(module).get("__file__") if type(module) is ModuleType else None
        is_near = isinstance(file, str) and Path(file).is_relative_to(folder)
        if is_near and name.partition(".")[0] not in ("titan", "__mp_main__") and _own_file(module):
            yield module


def _is_guard(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.If) and "__name__" in ast.unparse(statement.test)


def _walk(node: ast.AST) -> Iterator[ast.AST]:
    """What runs with the statement."""
    if not isinstance(node, _DEFINITIONS):
        yield node
        for child in ast.iter_child_nodes(node):
            yield from _walk(child)


def _on_import(tree: ast.Module) -> list[ast.AST]:
    return [one for statement in tree.body if not _is_guard(statement) for one in _walk(statement)]


def _parses_arguments(tree: ast.Module) -> bool:
    return any(isinstance(one, ast.Attribute) and one.attr in _PARSERS for one in _on_import(tree))


def _variables(tree: ast.Module, *, is_imported: bool, reads: set[str] | None) -> Iterator[str]:
    """Those that are set here and that a call may read, unless importing the module sets them."""
    nodes = _on_import(tree) if is_imported else []
    stored = {one.slice.value for one in nodes if isinstance(one, ast.Subscript)
              and isinstance(one.ctx, ast.Store) and isinstance(one.slice, ast.Constant)}  # fmt: skip
    for one in ast.walk(tree):
        is_function = isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)
        name = getattr(one, "name", "")
        if is_function and (name != "main" if reads is None else name in reads):
            nodes += ast.walk(one)
    for node in nodes:
        match node:
            case ast.Subscript(value=source, slice=ast.Constant(value=str(name)), ctx=ast.Load()):
                pass
            case ast.Call(func=source, args=[ast.Constant(value=str(name)), *_]):
                pass
            case _:
                continue
        is_special = name in _OF_EVERY_JOB or name in stored or name.startswith("TITAN_")
        is_read = ast.unparse(source).endswith(("environ", "environ.get", "getenv"))
        if is_read and name in os.environ and not is_special:
            yield name


def _changed(tree: ast.Module, module: ModuleType, *, reads: set[str] | None) -> Iterator[str]:
    """The globals and class attributes that an import would give another value than they have."""
    mentions = Counter(one.id for one in _on_import(tree) if isinstance(one, ast.Name))
    scopes: list[tuple[str, list[ast.stmt], object]] = [("", tree.body, module)]
    for one in tree.body:
        if isinstance(one, ast.ClassDef) and type(vars(module).get(one.name)) is type:
            scopes.append((f"{one.name}.", one.body, vars(module)[one.name]))
    for prefix, body, owner in scopes:
        for name, literal in _literals(body):
            # Underscores mark caches, which a call fills for itself.
            is_used = not name.startswith("_") if reads is None else name in reads
            if (
                is_used
                and mentions[name] == 1
                and _differs(vars(owner).get(name, literal), literal)
            ):
                yield prefix + name


def _differs(value: object, literal: object) -> bool:
    """A class may have replaced its attribute, as dataclasses do with slots."""
    if hasattr(value, "__get__"):
        return False
    return type(value) is not type(literal) or bool(value != literal)


def _literals(body: list[ast.stmt]) -> Iterator[tuple[str, object]]:
    for statement in body:
        match statement:
            case (
                ast.Assign(targets=[ast.Name(id=name)], value=value)
                | ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value)
            ):
                with contextlib.suppress(ValueError, TypeError):
                    yield name, ast.literal_eval(value)


def _names_in(function: FunctionType) -> set[str]:
    """Its name, and the globals and attributes that it uses, also through the user's other functions."""
    names, seen, functions = {function.__name__}, {function}, [function]
    while functions:
        scope, codes = functions[-1].__globals__, [functions.pop().__code__]
        used: set[str] = set()
        while codes:
            code = codes.pop()
            codes += [one for one in code.co_consts if isinstance(one, CodeType)]
            used.update(code.co_names)
        names |= used
        scopes = [scope, *(vars(scope[one]) for one in used if _own_file(scope.get(one)))]
        for other in (each.get(one) for each in scopes for one in used):
            if not isinstance(other, FunctionType) or other in seen:
                continue
            seen.add(other)
            if str(other.__module__).partition(".")[0] != "titan" and _own_file(
                sys.modules.get(other.__module__)
            ):
                functions.append(other)
    return names
