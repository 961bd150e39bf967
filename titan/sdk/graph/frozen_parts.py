"""What happens once while a `with pipeline()` graph is built, and so in none of its saved runs."""

from __future__ import annotations

import ast
import linecache
import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from titan import syntax_trees
from titan.calls.signature import VARYING_CALL
from titan.errors import UserError
from titan.sdk.graph import sources
from titan.user_log import warn_once

if TYPE_CHECKING:
    from titan.sdk.graph.pipeline import Pipeline

_LISTS_FILES: Final = re.compile(r"\b(?:[ir]?glob|(?:list|iter|scan)dir|walk)$")
_REMEDY: Final = "save a task that makes these calls"


def check(graph: Pipeline) -> None:
    """Before it is saved. Raises `UserError`."""
    if graph._submitted:
        raise UserError(
            f"{graph._submitted} was submitted while {graph.name} was built, so no run would have it",
            hint=f"call it without submit or map, move it before the block, or {_REMEDY}",
        )
    tasks = {one.__qualname__.rpartition(".")[2] for one in graph._tasks.values()}
    for file, line in graph._blocks:
        calls = _calls_for(file, line, tasks=tasks)
        if name := next(
            (it for it in calls if VARYING_CALL.search(it) or _LISTS_FILES.search(it)), ""
        ):
            warn_once(
                f"every run of {graph.name} keeps what {name}() has returned now; "
                f"call it inside a task, or {_REMEDY}"
            )


def _calls_for(file: str, line: int, *, tasks: set[str]) -> Iterator[str]:
    """Those in the block at this line, and in the variables and plain functions that it uses."""
    try:
        nodes = [*ast.walk(syntax_trees.parse("".join(linecache.getlines(file))))]
    except SyntaxError:  # a cell with magic commands
        return
    others = ast.walk(sources.of_cells(len(sources.cells_so_far())))
    definitions = _definitions([*nodes, *others], tasks=tasks)
    blocks = (one for one in nodes if isinstance(one, ast.With))
    parts: list[ast.AST] = [
        it for one in blocks if one.lineno <= line <= one.body[0].lineno for it in one.body
    ]
    for node in (it for part in parts for it in ast.walk(part)):
        if isinstance(node, ast.Call) and (name := ast.unparse(node.func)) not in tasks:
            yield name
        elif isinstance(node, ast.Name):
            parts += definitions.pop(node.id, ())


def _definitions(nodes: list[ast.AST], *, tasks: set[str]) -> dict[str, list[ast.AST]]:
    """By name, outside the tasks."""
    own = (one for one in nodes if getattr(one, "name", "") in tasks)
    of_tasks = {it for one in own for it in ast.walk(one)}
    found: dict[str, list[ast.AST]] = {}
    for one in (one for one in nodes if one not in of_tasks):
        if isinstance(one, ast.FunctionDef):
            found.setdefault(one.name, []).append(one)
        elif isinstance(one, ast.Assign | ast.AnnAssign) and one.value is not None:
            for it in ast.walk(one):
                if isinstance(it, ast.Name) and isinstance(it.ctx, ast.Store):
                    found.setdefault(it.id, []).append(one.value)
    return found
