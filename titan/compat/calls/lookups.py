"""Infers which globals a function looks up without naming them, and which globals are markers."""

from __future__ import annotations

import ast
import contextlib
import dis
import functools
import itertools
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import CodeType
from typing import Any, Final, NamedTuple

from titan.calls.variables import _read_by_class
from titan.common import syntax_trees

_WRITES: Final = ("STORE_GLOBAL", "DELETE_GLOBAL", "STORE_DEREF", "DELETE_DEREF")
_REFLECTION: Final = frozenset(("globals", "eval", "exec", "__globals__"))
# Functions of patsy, formulaic and statsmodels, which evaluate a text among their caller's globals.
FORMULAS: Final = frozenset(
    ("dmatrix", "dmatrices", "model_matrix", "from_formula", "smf", "ols", "glm", "wls", "mixedlm")
)


class LookedUp(NamedTuple):
    """What code asks `globals()` for, and the globals that its class bodies read."""

    names: tuple[str, ...] = ()
    is_open: bool = False  # also for others, in a way that does not fail if one is missing


@functools.lru_cache(maxsize=1024)
def looked_up_by(code: CodeType) -> LookedUp:
    """Also in the functions inside of it."""
    import inspect
    import re

    found = [looked_up_by(one) for one in code.co_consts if isinstance(one, CodeType)]
    if not code.co_flags & inspect.CO_OPTIMIZED:
        found.append(LookedUp(_read_by_class(code)))
    if "query" in code.co_names or "eval" in code.co_names:  # pandas reads `@name` from the caller
        texts = (one for one in code.co_consts if type(one) is str and "@" in one)
        found += (LookedUp(tuple(re.findall(r"@(\w+)", one))) for one in texts)
    if not FORMULAS.isdisjoint(code.co_names) or _evaluates(code):
        texts = (one for one in code.co_consts if type(one) is str and re.search("[~(]", one))
        found += (LookedUp(tuple(re.findall(r"(?<![\w.])(\w+)[(.]", one))) for one in texts)
    steps = dis.get_instructions(code) if "globals" in code.co_names else ()
    words = [
        (one.opname, one.argval)
        for one in steps
        if one.opname not in ("PRECALL", "PUSH_NULL", "EXTENDED_ARG")
    ]
    for at in (at for at, one in enumerate(words) if one == ("LOAD_GLOBAL", "globals")):
        match words[at - 1], words[at + 2 : at + 5]:
            case (
                (("LOAD_CONST", str(name)), [("CONTAINS_OP", _), *_])
                | (_, [("LOAD_CONST", str(name)), *_])
                | (_, [(_, "get" | "setdefault"), ("LOAD_CONST", str(name)), *_])
            ) if name.isidentifier():
                found.append(LookedUp((name,)))
                found.append(LookedUp(is_open=_is_computed(words[at + 2 :])))
            case (_, [(str(step), _), *_]):
                is_key = step.startswith("LOAD_") and step not in ("LOAD_ATTR", "LOAD_METHOD")
                found.append(LookedUp(is_open=not is_key))
    names = dict.fromkeys(name for one in found for name in one.names)
    return LookedUp(tuple(names), any(one.is_open for one in found))


def _evaluates(code: CodeType) -> bool:
    """With the built-in function, not a method of that name."""

    steps = dis.get_instructions(code) if "eval" in code.co_names else ()
    return any((one.opname, one.argval) == ("LOAD_GLOBAL", "eval") for one in steps)


def _is_computed(words: list[tuple[str, Any]]) -> bool:
    """Whether the text that follows `.get` only begins its key, as in `get("run_" + name)`."""
    if words[0][1] != "get":
        return False
    until_call = itertools.takewhile(lambda one: one[0] != "CALL", words[1:])
    return any(step in ("BINARY_OP", "BUILD_STRING", "LOAD_METHOD") for step, _ in until_call)


def made_once(file: str) -> list[str]:
    """The globals that the source sets only by `NAME = Class()`, and never gives an attribute."""
    tree = ast.Module([], [])
    with contextlib.suppress(OSError, SyntaxError, ValueError):
        tree = syntax_trees.parse(Path(file).read_bytes())
    stored = (one for one in ast.walk(tree) if isinstance(getattr(one, "ctx", None), ast.Store))
    stores = Counter(getattr(getattr(one, "value", one), "id", "") for one in stored)
    pairs: list[tuple[ast.expr, ast.expr | None]] = []
    for statement in tree.body:
        match statement:
            case ast.Assign(targets=[ast.Tuple(elts=names)], value=ast.Tuple(elts=values)):
                pairs += zip(names, values, strict=False)
            case ast.Assign(targets=[name, *_]) | ast.AnnAssign(target=name):
                pairs.append((name, statement.value))
    return [
        name.id
        for name, value in pairs
        if isinstance(name, ast.Name) and isinstance(value, ast.Call) and stores[name.id] == 1
    ]


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for one in code.co_consts:
        if isinstance(one, CodeType):
            yield from _codes(one)


def only_reads(code: CodeType) -> bool:
    """Tell whether the code assigns no global or enclosing variable."""
    return not any(
        not _REFLECTION.isdisjoint(one.co_names)
        or any(step.opname in _WRITES for step in dis.get_instructions(one))
        for one in _codes(code)
    )
