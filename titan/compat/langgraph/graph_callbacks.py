"""The callbacks of a graph itself, such as at its start and end. They run in none of its nodes."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final

from langchain_core.callbacks import manager

_EVENTS: Final = ("on_chain_start", "on_chain_end", "on_chain_error", "on_interrupt", "on_resume")
_OF_FRAMEWORK: Final = (
    "langgraph.",
    "titan.",
    "langchain_core.callbacks.base",
    "langchain_core.tracers",
)


def follows_graph(handler: object) -> bool:
    """Whether it handles such events, and is not part of a stream."""
    methods = filter(None, (getattr(type(handler), name, None) for name in _EVENTS))
    return any(not str(getattr(one, "__module__", "")).startswith(_OF_FRAMEWORK) for one in methods)


def install(around: Callable[[Sequence[object]], AbstractContextManager[object]]) -> None:
    """`around` gets the handlers of each event."""
    usual, usual_async = manager.handle_event, manager.ahandle_event

    def handle_event(handlers: Any, /, *args: Any, **more: Any) -> None:
        with around(handlers):
            usual(handlers, *args, **more)

    async def ahandle_event(handlers: Any, /, *args: Any, **more: Any) -> None:
        with around(handlers):
            await usual_async(handlers, *args, **more)

    for module in filter(None, (manager, sys.modules.get("langgraph.callbacks"))):
        vars(module).update(handle_event=handle_event, ahandle_event=ahandle_event)
