"""Names the hooks of a pydantic-ai agent that a retry runs again.

They cannot be steps, because many prepare this process, such as by opening a client.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import os
import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import islice
from types import FunctionType, MethodType
from typing import Any, Final

from pydantic_ai.capabilities import AbstractCapability, Hooks, ProcessEventStream, ProcessHistory
from pydantic_ai.capabilities.abstract import leaf_capabilities
from pydantic_ai.durable_exec._capability_operation import dispatches_as_durable_operation

from titan import syntax_trees
from titan.integrations.object_changes import is_library, variables_of
from titan.limits import OUTSIDE_OBJECTS_MAX
from titan.singletons import singleton
from titan.user_log import warn_once

# The others run inside the step of a tool or an output function.
_REPEATED: Final = re.compile(
    r"wrap_.*|(before|after|on|prepare)_(?!tool_execute|output_process).*|(process|compact)_history"
)
_READS: Final = re.compile(  # built-in functions, and methods of texts
    r"len|str|repr|int|float|bool|isinstance|any|all|sum|list|tuple|dict|set|reversed|enumerate|zip"
    r"|range|[A-Z]\w*Error|.*\.(lower|upper|strip|startswith|endswith|split|items|keys|values)"
)
_CALLBACK: Final = re.compile(
    r"prepare|selector|metadata|instruction|system_prompt|settings|validation_context"
    r"|(?:toolset|capability|filter|required)_func"
)
_DATA: Final = ("pydantic_ai.messages", "pydantic_ai.exceptions", "dataclasses")
_ACTS: Final = (ast.Global, ast.Nonlocal, ast.AugAssign, ast.withitem, ast.alias)
_NAMES: Final = [one for one in vars(AbstractCapability) if _REPEATED.fullmatch(one)]
TOOL_HOOKS: Final = ("before_tool_execute", "after_tool_execute", "on_tool_execute_error")


def hooks_of(
    root: AbstractCapability[Any] | None, *, names: Sequence[str] = _NAMES
) -> Iterator[Any]:
    """Those that are not part of a step."""
    for one in leaf_capabilities(root) if root else ():
        yield from (getattr(one, name) for name in names)
        if isinstance(one, Hooks):
            yield from (entry.func for name in names for entry in one._registry.get(name, ()))
        elif isinstance(one, ProcessHistory):
            yield one.processor
        elif isinstance(one, ProcessEventStream):
            yield one.handler


def callbacks_in(*holders: object) -> Iterator[Any]:
    """The functions with which these objects of the framework prepare a run or a request."""
    parts, seen = [(one, False) for one in holders], set[tuple[int, bool]]()
    for one, is_callback in islice(parts, OUTSIDE_OBJECTS_MAX):
        if (id(one), is_callback) in seen:
            continue
        seen.add((id(one), is_callback))
        if isinstance(one, list | tuple | dict):
            parts += ((it, is_callback) for it in (one.values() if isinstance(one, dict) else one))
        elif type(one).__module__.startswith("pydantic_ai.") and not isinstance(one, type):
            fields = getattr(one, "__dict__", {}).items()
            parts += ((it, is_callback or bool(_CALLBACK.search(name))) for name, it in fields)
        elif is_callback and isinstance(one, FunctionType | MethodType | partial):
            yield one


@singleton
def watch_user_interfaces() -> None:
    """From the first replayed run on. Their `on_complete` and `on_cancel` are not part of a run."""
    for name in ("_event_stream", "_adapter"):
        scope = vars(importlib.import_module(f"pydantic_ai.ui.{name}"))
        scope["dispatch_callback"] = partial(_dispatch, scope["dispatch_callback"])


def _dispatch(usual: Any, callback: Any, result: object) -> Any:
    if os.environ.get("TITAN_ATTEMPT_NUMBER", "1") != "1":  # a process can outlast the retry
        warn_of_hooks([callback], kind="callback")
    return usual(callback, result)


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


def warn_of_hooks(hooks: Iterable[Any], *, kind: str = "hook") -> None:
    """For a run that an earlier attempt has begun."""
    installed = set[str]()
    for hook in filter(None, hooks):
        code = inspect.unwrap(getattr(hook, "func", hook))
        is_own = str(code.__module__).partition(".")[0] not in ("pydantic_ai", "titan")
        if is_own and not dispatches_as_durable_operation(hook) and not only_reads(hook):
            name = getattr(code, "__qualname__", type(code).__name__).rpartition("<locals>.")[2]
            if is_library(str(code.__module__)):
                installed.add(type(hook.__self__).__name__ if inspect.ismethod(hook) else name)
            else:
                warn_once(
                    f"{kind} {name} runs again in this retry; if it has effects, put them into a step"
                )
    if installed:
        warn_once(f"the hooks of {', '.join(sorted(installed))} run again in this retry")
