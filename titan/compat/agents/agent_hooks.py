"""Decides whether a validator of a pydantic-ai agent only reads, and therefore needs no step."""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from types import FunctionType
from typing import Any, Final

from titan.common import syntax_trees
from titan.compat.agents.object_changes import variables_of

_READS: Final = re.compile(  # built-in functions, and methods of texts
    r"len|str|repr|int|float|bool|isinstance|any|all|sum|list|tuple|dict|set|reversed|enumerate|zip"
    r"|range|[A-Z]\w*Error|.*\.(lower|upper|strip|startswith|endswith|split|items|keys|values)"
)
_DATA: Final = ("pydantic_ai.messages", "pydantic_ai.exceptions", "dataclasses")
_ACTS: Final = (ast.Global, ast.Nonlocal, ast.AugAssign, ast.withitem, ast.alias)


def only_reads(hook: Any) -> bool:
    """Whether its source plainly has no effects."""
    function = getattr(hook, "__func__", hook)
    if not isinstance(function, FunctionType):
        return False
    try:
        tree: Any = syntax_trees.parse(textwrap.dedent(inspect.getsource(function.__code__)))
    except (OSError, SyntaxError):
        return False
    lambdas = [one for one in ast.walk(tree) if isinstance(one, ast.Lambda)]
    body = lambdas if function.__name__ == "<lambda>" else getattr(tree.body[0], "body", ())
    return bool(body) and not any(_may_act(it, function) for one in body for it in ast.walk(one))


def _may_act(node: ast.AST, function: FunctionType) -> bool:
    if isinstance(node, ast.Attribute | ast.Subscript):
        return not isinstance(node.ctx, ast.Load)
    if not isinstance(node, ast.Call):
        return isinstance(node, _ACTS)
    if (name := ast.unparse(node.func)) in function.__code__.co_varnames:
        return name != "handler"  # what a `wrap_…` hook wraps
    if name in (variables := variables_of(function)):
        return getattr(variables[name], "__module__", "") not in _DATA
    return not _READS.fullmatch(name)
