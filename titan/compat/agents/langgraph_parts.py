"""Compares the private parts of LangGraph that the frozen adapter needs with those of the tested release.

LangGraph changes its private loop even in patch releases, so the version number alone decides nothing.
"""

from __future__ import annotations

import ast
import hashlib
import importlib
import inspect
from operator import attrgetter
from typing import Any, Final

# By module: the digest of what the adapter replaces there, and the names of those parts.
REPLACED: Final = {
    "pregel._loop": (
        "ba5317df40687a42",
        "PregelLoop._first PregelLoop.tick PregelLoop.accept_push PregelLoop.put_writes "
        "PregelLoop.after_tick PregelLoop._put_checkpoint PregelLoop._suppress_interrupt "
        "PregelLoop._resume_error_handlers_if_applicable SyncPregelLoop.__exit__ "
        "AsyncPregelLoop.__aexit__ create_checkpoint BackgroundExecutor AsyncBackgroundExecutor",
    ),
    "pregel._runner": (
        "d16697d04c573ffc",
        "FuturesDict.on_done chain_future run_with_retry arun_with_retry",
    ),
    "pregel._algo": ("e78eb9c32a2c6367", "_scratchpad"),
    "runtime": ("3d177ac7c885bbe8", "Runtime.patch_execution_info RunControl.request_drain"),
}
# The adapter only uses these, so they need only exist.
_USED: Final = {
    "pregel._algo": "_interrupt_id should_interrupt",
    "pregel._utils": "is_xxh3_128_hexdigest",
    "_internal._config": "ensure_config",
    "_internal._constants": "CONFIG_KEY_STRICT_RESUME CONFIG_KEY_RESUMING CONFIG_KEY_RUNTIME "
    "CONFIG_KEY_STREAM CONFIG_KEY_TASK_ID PULL",
}


def are_unchanged() -> bool:
    """Tell whether the adapter fits the installed LangGraph. Call it before the adapter is loaded."""
    try:
        for module, names in _USED.items():
            _parts(module, names)
        return all(
            digest_of(_parts(module, names)) == tested
            for module, (tested, names) in REPLACED.items()
        )
    except (ImportError, AttributeError, OSError, TypeError):  # A part or its source is missing.
        return False


def _parts(module: str, names: str) -> list[Any]:
    found = importlib.import_module(f"langgraph.{module}")
    return [attrgetter(name)(found) for name in names.split()]


def digest_of(parts: list[Any]) -> str:
    """Return a digest of their code that ignores comments, docstrings, layout and Python's version."""
    sources = map(inspect.getsource, parts)
    trees = (ast.parse(f"if 1:\n{text}" if text[0].isspace() else text) for text in sources)
    return hashlib.sha256(ascii(_plain(list(trees))).encode()).hexdigest()[:16]


def _plain(node: object) -> object:
    if isinstance(node, list):
        return [_plain(item) for item in node if not _is_docstring(item)]
    if not isinstance(node, ast.AST):
        return node
    fields = {
        name: _plain(value) for name, value in ast.iter_fields(node) if value not in (None, [])
    }
    return type(node).__name__, fields


def _is_docstring(node: object) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
