"""What code beside a graph call can change. A retry runs that code again, so its changes are no node's.

An object is known by its `id`, and a variable by its module or cell. A frame gives only a cell's name.
"""

from __future__ import annotations

import asyncio
import functools
import signal
import sys
import threading
import traceback
from collections.abc import Set
from typing import Any

from titan.compat.agents.object_changes import View, is_library
from titan.compat.agents.outside_state import view_of_code
from titan.compat.steps import adapters


def places_in(view: View) -> set[object]:
    """Its objects and variables."""
    functions = (one for one in view.nodes.values() if one.kind == "variables")
    return {*view.paths, *(_place(one.owner, name) for one in functions for name in one.state)}


def is_among(change: tuple[Any, str, Any], places: Set[object]) -> bool:
    """Whether it changes one of them."""
    owner, kind, edit = change
    if kind != "variables":
        return id(owner) in places
    return any(name in places or _place(owner, name) in places for name, _ in edit[1])


def drop_variables(changes: list[Any], *, views: list[View]) -> None:
    """Removes those that these views reach too, through other functions."""
    if edits := [(owner, edit) for owner, kind, edit in changes if kind == "variables"]:
        known = set[object]().union(*map(places_in, views))
        for function, (_, new) in edits:
            new[:] = [one for one in new if _place(function, one[0]) not in known]
        changes[:] = [one for one in changes if one[1] != "variables" or any(one[2])]


def identity_of(change: tuple[Any, str, Any]) -> object:
    """The same in all views that have its object or variables."""
    owner, kind, edit = change
    if kind == "variables":
        return frozenset(_place(owner, name) for name, _ in edit[1])
    return id(owner), kind, len(edit[0]) + len(edit[1]) if kind == "set" else None


def _place(function: Any, name: str) -> object:
    if name in (cells := function.__code__.co_freevars):
        return id(function.__closure__[cells.index(name)])
    return id(function.__globals__), name


def signal_handlers() -> list[Any]:
    """They interrupt the node that runs in the main thread."""
    found = (one for one in map(signal.getsignal, signal.valid_signals()) if callable(one))
    return [one.func if isinstance(one, functools.partial) else one for one in found]


def places_beside() -> set[object]:
    """Of signal handlers, and of other threads and asyncio tasks, one per function. The main one waits."""
    own = threading.get_ident(), threading.main_thread().ident
    tops = (one for thread, one in sys._current_frames().items() if thread not in own)
    frames = [frame for top in tops for frame, _ in traceback.walk_stack(top)]
    roots, variables = signal_handlers(), set[object]()
    if (loop := asyncio._get_running_loop()) is not None:
        is_main = adapters.is_main_task
        others = (one for one in asyncio.all_tasks() if one is not asyncio.current_task())
        frames += (frame for one in others if not is_main(one) for frame in one.get_stack())
        roots += ((it._callback, it._args) for it in getattr(loop, "_signal_handlers", {}).values())
    for code, frame in {one.f_code: one for one in frames}.items():
        if not is_library(str(frame.f_globals.get("__name__"))):
            roots += (*frame.f_locals.values(), *map(frame.f_globals.get, code.co_names))
            variables.update(code.co_freevars, ((id(frame.f_globals), it) for it in code.co_names))
    return places_in(view_of_code(roots)) | variables
