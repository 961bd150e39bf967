"""Finds the source code that `Machine.apply` can reach, by following names from its handlers."""

from __future__ import annotations

import ast
import functools
from collections.abc import Iterator
from pathlib import Path

import titan.fsm.machine
from titan.fsm.coordination.effects import BATCHABLES
from titan.fsm.kernel.handlers import HANDLERS

Name = tuple[str, str]  # a module, and a name at its top level
ROOT = Path(titan.__file__).parents[1]


@functools.cache
def names_in(module: str) -> dict[str, ast.stmt | Name]:
    """Each name's definition, or where it is imported from."""
    path = ROOT / f"{module.replace('.', '/')}.py"
    if not path.is_file():
        return {}
    tree = ast.parse(path.read_text())
    found: dict[str, ast.stmt | Name] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            found |= {one.asname or one.name: (node.module, one.name) for one in node.names}
        elif isinstance(node, ast.Import):
            found |= {one.asname or one.name: (one.name, "") for one in node.names}
    for node in tree.body:
        if isinstance(node, ast.FunctionDef | ast.ClassDef):
            found[node.name] = node
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                found |= {one.id: node for one in ast.walk(target) if isinstance(one, ast.Name)}
    return found


@functools.cache
def reachable() -> dict[Name, ast.stmt]:
    """Every definition that apply may use. A class counts as a whole."""
    todo = [("titan.fsm.machine", "Machine")]
    todo += [(handler.__module__, handler.__name__) for handler in HANDLERS.values()]
    todo += [(step.__module__, step.__name__) for steps in BATCHABLES.values() for step in steps]
    found: dict[Name, ast.stmt] = {}
    while todo:
        module, name = todo.pop()
        definition = names_in(module).get(name)
        if isinstance(definition, tuple):
            todo.append(definition)
        elif definition is not None and (module, name) not in found:
            found[module, name] = definition
            todo += _used_by(definition, module)
    return found


def _used_by(definition: ast.stmt, module: str) -> Iterator[Name]:
    for node in ast.walk(definition):
        match node:
            case ast.Name(id=name):
                yield module, name
            case ast.Attribute(value=ast.Name(id=owner), attr=name):
                if isinstance(imported := names_in(module).get(owner), tuple):
                    yield ".".join(imported), name


def messages_in(node: ast.AST) -> Iterator[str]:
    """String literals of several words, with {} for each value; not docstrings or assertions."""
    match node:
        case ast.Assert() | ast.Expr(value=ast.Constant()):
            return
        case ast.JoinedStr(values=parts):
            text = "".join(one.value if isinstance(one, ast.Constant) else "{}" for one in parts)
            children = [one for one in parts if not isinstance(one, ast.Constant)]
        case ast.Constant(value=str(text)):
            children = []
        case _:
            text, children = "", ast.iter_child_nodes(node)
    if " " in text and "\\" not in text and any(map(str.isalpha, text)):
        yield text
    for child in children:
        yield from messages_in(child)
