"""Loads the agent adapters of editions 1 and 2, if they were tested with the installed frameworks."""

from __future__ import annotations

import atexit
import functools
import importlib
import sys
from typing import Final

from titan.compat.agents.open_calls import expect_earlier
from titan.compat.agents.versions import untested

# By public class: its framework, its frozen module, and the module for newer frameworks.
_MODULES: Final = {
    "TitanDurability": ("pydantic-ai", "agents.pydantic_ai", "agents.unpatched"),
    "DurableGraph": ("langgraph", "langgraph.durable_graph", "langgraph.unpatched"),
    "TitanSaver": ("langgraph", "langgraph.saver", ""),
}
_prepared: Final[set[str]] = set()


@functools.cache
def class_for(name: str) -> type | None:
    """Return the subclass that implements a public class, or None if it needs none."""
    framework, frozen, unpatched = _MODULES[name]
    module = unpatched if untested(framework) else frozen
    return getattr(importlib.import_module(f"titan.compat.{module}"), name) if module else None


def prepare(framework: str) -> None:
    """Do what cannot wait for the first agent: a program draws its IDs before it has a graph."""
    _prepared.add(framework)
    expect_earlier()
    if framework == "langgraph" and not untested(framework):
        from titan.compat.langgraph import random_ids

        random_ids.install()


def undo_preparations() -> None:
    """Undo `prepare` for a script that has chosen edition 3 after its imports."""
    if not _prepared:
        return
    _prepared.clear()
    if random_ids := sys.modules.get("titan.compat.langgraph.random_ids"):
        random_ids.uninstall()
    if order := sys.modules.get("titan.sdk.task.call_order"):  # its history has the older rules
        atexit.unregister(order._finish_script)
        order._current.clear()
