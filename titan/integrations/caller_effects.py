"""Names what the code around a replayed agent seems to do outside steps, since a retry repeats that."""

from __future__ import annotations

import ast
import functools
import linecache
import re
import sys
import traceback
from collections.abc import Iterator
from types import CodeType, FrameType, FunctionType
from typing import Final

import titan
from titan import syntax_trees
from titan.integrations.object_changes import is_library
from titan.sdk import current
from titan.user_log import warn_once

_ACTS: Final = re.compile(
    r"(?:send|sendmail|post|buy|purchase|pay|charge|refund|book|publish|upload|notify|transfer|deploy"
    r"|commit|insert_one|insert_many|put_object)(?:_\w+)?"
)
_HARMLESS: Final = re.compile(
    r"print|show|display|render|draw|log|check|assert|valid|init|set_?up|env|config|wait|sleep"
)
_DURABLE: Final = re.compile(r"step|submit|a?invoke|a?stream(_events)?|run(_sync|_stream\w*)?|iter")
_NAMES_MAX: Final = 3


class CallerEffects:
    """Those in the functions on the stack when an agent run or graph call begins."""

    def __init__(self) -> None:
        self._names: list[str] = []
        if current().number > 1 and not current()._enclosing_step():
            stack = (one for one, _ in traceback.walk_stack(sys._getframe()))
            own = [*filter(_is_users, stack)]
            callers = {one.f_code.co_name for one in own}
            self._names = [name for one in own for name in _effects_in(one) if name not in callers]

    def warn(self) -> None:
        """An earlier attempt had finished it, and may have got to any of them."""
        if names := [*dict.fromkeys(self._names)][:_NAMES_MAX]:
            warn_once(
                "an earlier attempt had finished this agent's work, and the code around it runs again: "
                f"{'(), '.join(names)}() may take effect twice; call it in a step"
            )


def _is_users(frame: FrameType) -> bool:
    """Titan's launcher is a `__main__` too."""
    is_titans = frame.f_code.co_filename.startswith(f"{titan.__path__[0]}/")
    return not (is_titans or is_library(str(frame.f_globals.get("__name__"))))


def _effects_in(frame: FrameType) -> Iterator[str]:
    for name, is_statement in _calls_in(frame.f_code):
        known = frame.f_globals.get(name)
        if isinstance(known, FunctionType) and not is_library(str(known.__module__)):
            is_effect = _ACTS.fullmatch(name) or (is_statement and not _HARMLESS.search(name))
            if is_effect and not any(map(_DURABLE.fullmatch, known.__code__.co_names)):
                yield name
        elif _ACTS.fullmatch(name.rpartition(".")[2]):
            yield name


@functools.lru_cache(maxsize=64)
def _calls_in(code: CodeType) -> list[tuple[str, bool]]:
    """Without those of inner functions. A call that is a statement is made for its effect."""
    try:
        scope: ast.AST = syntax_trees.parse("".join(linecache.getlines(code.co_filename)))
    except SyntaxError:
        return []
    if code.co_name != "<module>":
        kinds = ast.FunctionDef, ast.AsyncFunctionDef
        found = [it for it in ast.walk(scope) if isinstance(it, kinds) and it.name == code.co_name]
        if not found:
            return []
        scope = min(found, key=lambda one: abs(one.lineno - code.co_firstlineno))
    nodes = [*ast.iter_child_nodes(scope)]
    for one in nodes:
        if not isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda | ast.withitem):
            nodes += ast.iter_child_nodes(one)
    statements = {one.value for one in nodes if isinstance(one, ast.Expr)}
    statements |= {one.value for one in statements if isinstance(one, ast.Await)}
    return [(ast.unparse(it.func), it in statements) for it in nodes if isinstance(it, ast.Call)]
