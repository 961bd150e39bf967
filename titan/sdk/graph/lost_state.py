"""Warns of settings that a script makes in its own process, and that its calls will not see.

A forked process pool inherits them. Workers import modules anew, and skip the script's `__main__` block.
The script's source is read, so what other modules assign goes unnoticed.
"""

from __future__ import annotations

import ast
import functools
import os
import sys
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from titan.sdk.graph.projects import is_installed

_GLOBAL, _ATTRIBUTE, _VARIABLE = range(3)
_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.Lambda)


class _Setting(NamedTuple):
    kind: int
    name: str
    line: int
    is_guarded: bool  # so not repeated when the script is imported


def warn(function: Callable[..., Any], *, is_by_value: bool, env: Container[str]) -> None:
    """Once for each setting. `env`: the variables that the task declares."""
    if not (settings := _settings()):
        return
    imports_script = not is_by_value and function.__module__ == "__main__"
    for one in settings:
        if imports_script and not one.is_guarded:
            continue
        if one.kind == _VARIABLE and one.name not in env:
            _say(f"the variable {one.name}", one, f"declare it with env={{{one.name!r}: …}}")
        elif one.kind == _ATTRIBUTE or (
            one.kind == _GLOBAL and imports_script and one.name in _globals_of(function)
        ):
            _say(one.name, one, "pass the value as an argument")


def _say(what: str, setting: _Setting, remedy: str) -> None:
    from titan.calls.arrival import warn_once

    warn_once(f"calls do not see that line {setting.line} of this script sets {what}; {remedy}")


@functools.cache
def _settings() -> tuple[_Setting, ...]:
    main = sys.modules["__main__"]
    file = getattr(main, "__file__", None)
    if file is None or "TITAN_CALL_FOLDER" in os.environ or is_installed(Path(file).resolve()):
        return ()
    try:
        tree = ast.parse(source := Path(file).read_bytes())
    except (OSError, SyntaxError, ValueError):
        return ()
    found = []
    for statement in tree.body:
        is_guard = isinstance(statement, ast.If) and "__name__" in ast.unparse(statement.test)
        parts, is_main = [statement], False
        if isinstance(statement, ast.FunctionDef) and statement.name == "main":
            parts, is_main = statement.body, True
        nodes = [one for part in parts for one in _walk(part)]
        shared = {name for one in nodes if isinstance(one, ast.Global) for name in one.names}
        for kind, name, line in filter(None, (_assigned(one, main) for one in nodes)):
            is_local = kind == _GLOBAL and not is_guard and name not in shared
            if not is_local and (kind != _VARIABLE or _is_read(name, source, Path(file).parent)):
                found.append(_Setting(kind, name, line, is_main or is_guard))
    return tuple(found)


def _walk(node: ast.AST) -> Iterator[ast.AST]:
    """What runs with the statement."""
    if not isinstance(node, _DEFINITIONS):
        yield node
        for child in ast.iter_child_nodes(node):
            yield from _walk(child)


def _assigned(node: ast.AST, main: ModuleType) -> tuple[int, str, int] | None:
    match node:
        case ast.Name(id=name, ctx=ast.Store()):
            return _GLOBAL, name, node.lineno
        case ast.Attribute(value=ast.Name(id=owner), ctx=ast.Store()):
            if _own_file(vars(main).get(owner)):
                return _ATTRIBUTE, ast.unparse(node), node.lineno
        case ast.Subscript(value=table, slice=ast.Constant(value=str(name)), ctx=ast.Store()):
            if ast.unparse(table).endswith("environ") and not name.startswith("TITAN_"):
                return _VARIABLE, name, node.lineno
    return None


def _own_file(module: object) -> Path | None:
    """The source of a module of the user's."""
    file = vars(module).get("__file__") if type(module) is ModuleType else None
    is_source = isinstance(file, str) and file.endswith(".py")
    return Path(file) if file and is_source and not is_installed(Path(file).resolve()) else None


def _is_read(variable: str, script: bytes, folder: Path) -> bool:
    """Whether the user's code names it again. Others, such as thread counts, are for this process."""
    files = filter(None, map(_own_file, list(sys.modules.values())))
    own = {one for one in files if one.is_relative_to(folder) and one.is_file()}
    sources = {script, *(one.read_bytes() for one in own)}
    return sum(one.count(variable.encode()) for one in sources) > 1


@functools.lru_cache(maxsize=1024)
def _globals_of(function: Callable[..., Any]) -> set[str]:
    """The names that it reads, also through other functions of its module."""
    import dis

    names: set[str] = set()
    codes = [function.__code__] if isinstance(function, FunctionType) else []
    while codes:
        code = codes.pop()
        codes += [one for one in code.co_consts if isinstance(one, CodeType)]
        read = {one.argval for one in dis.get_instructions(code) if one.opname == "LOAD_GLOBAL"}
        for name in read - names:
            other = function.__globals__.get(name)
            if isinstance(other, FunctionType) and other.__globals__ is function.__globals__:
                codes.append(other.__code__)
        names |= read
    return names
