"""Refuses to save a task whose source seems to take a parameter's default from the clock."""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from titan.calls.signature import _about, _parameters
from titan.common import syntax_trees
from titan.errors import InvalidSpec
from titan.spec.inputs import date_parameter
from titan.spec.model import Input

# In the name of a function whose result differs for each call.
VARYING_CALL: Final = re.compile(
    r"today|yesterday|(?<![a-z])(?:(?:utc)?now|uuid[147])(?![a-z])"
    r"|^(?:time\.)?(?:time(?:_ns)?|strftime|localtime|gmtime)$|^(?:random|secrets)\.",
    re.IGNORECASE,
)


def check_defaults(function: Callable[..., Any], found: Mapping[str, Input]) -> None:
    """Raise `InvalidSpec` for such a parameter among those that `inputs_of` has found."""
    for name, one in found.items():
        if one.default is not None and _changes_with_time(function, name):
            remedy = (
                f"as `{name}: date`, it gets the run's date; "
                "for another value, default to None and compute it in the function"
            )
            remedy = f"as `{name}: date`, it gets the run's date" if one.type == "date" else remedy
            why = f"its default would stay {one.default}; {remedy}"
            raise InvalidSpec(problems=(_about(function, name, why),))
        if (
            one.type == "date"
            and not date_parameter(found)
            and _falls_back_to_clock(function, name)
        ):
            why = (
                "it falls back to the clock, so a backfill would run the same day for every date; "
                f"write `{name}: date`, which gets the run's date"
            )
            raise InvalidSpec(problems=(_about(function, name, why),))


def _changes_with_time(function: Callable[..., Any], name: str) -> bool:
    """Whether the default, or a global that it is made of, calls the clock or draws a random value."""
    parts, seen = _default_of(function, name), set[str]()
    for part in parts:
        for node in ast.walk(part):
            if isinstance(node, ast.Call) and VARYING_CALL.search(ast.unparse(node.func)):
                return True
            if isinstance(node, ast.Name) and node.id not in seen:
                seen.add(node.id)
                parts += _values_of(function, node.id)
    return False


def _falls_back_to_clock(function: Callable[..., Any], name: str) -> bool:
    """As in `day or date.today()`, or in an assignment to the parameter. Not if it is one of a range."""
    if sum(one.declared.type == "date" for one in _parameters(function).values()) > 1:
        return False
    parts: list[ast.expr] = []
    with suppress(OSError, TypeError, SyntaxError):
        for node in ast.walk(syntax_trees.parse(textwrap.dedent(inspect.getsource(function)))):
            match node:
                case ast.BoolOp(ast.Or(), [ast.Name(used), *_]) if used == name:
                    parts.append(node)
                case ast.IfExp(test) if name in re.findall(r"\w+", ast.unparse(test)):
                    parts.append(node)
                case ast.Assign([ast.Name(used)], value) if used == name:
                    parts.append(value)
    calls = (one for part in parts for one in ast.walk(part) if isinstance(one, ast.Call))
    return any(VARYING_CALL.search(ast.unparse(one.func)) for one in calls)


def _default_of(function: Callable[..., Any], name: str) -> list[ast.expr]:
    with suppress(OSError, TypeError, SyntaxError):
        node = syntax_trees.parse(textwrap.dedent(inspect.getsource(function))).body[0]
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            given = node.args
            names = reversed([*given.posonlyargs, *given.args, *given.kwonlyargs])
            defaults = reversed([*given.defaults, *given.kw_defaults])
            return [
                one for key, one in zip(names, defaults, strict=False) if one and key.arg == name
            ]
    return []


def _values_of(function: Callable[..., Any], name: str) -> list[ast.expr]:
    """What the function's module assigns to a global. One that is imported counts by its name."""
    found: list[ast.expr] = []
    with suppress(OSError, TypeError, SyntaxError):
        for node in syntax_trees.parse(
            inspect.getsource(inspect.getmodule(function) or function)
        ).body:
            if isinstance(node, ast.Assign | ast.AnnAssign) and node.value is not None:
                targets = node.targets if isinstance(node, ast.Assign) else [node.target]
                if any(getattr(it, "id", "") == name for one in targets for it in ast.walk(one)):
                    found.append(node.value)
    return found or [ast.Call(ast.Name(name), [], [])] * name.isupper()
