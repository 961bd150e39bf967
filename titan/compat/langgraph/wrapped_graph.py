"""`graph.graph`: a graph of LangGraph's own class, whose calls lead through the durable graph.

So what LangGraph builds on those calls, such as `with_config` and `stream_events`, is durable too.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, Final

_CALLS: Final = ("invoke", "stream", "get_state", "bulk_update_state")
_Wrap = Callable[
    [Any, Any], Any
]  # gets a plain graph and a call's config, and returns what to call


def routed(graph: Any, wrap: _Wrap) -> Any:
    """Shares its attributes with `graph`."""
    return _as(_routing(graph.__class__, wrap), graph)


def plain(graph: Any) -> Any:
    """The opposite of `routed`."""
    return _as(graph._titan_base, graph) if hasattr(graph, "_titan_base") else graph


def _as(kind: type, graph: Any) -> Any:
    view: Any = object.__new__(kind)
    view.__dict__ = graph.__dict__
    return view


@functools.lru_cache(maxsize=16)
def _routing(base: type, wrap: _Wrap) -> type:
    def method(name: str) -> Any:
        usual = getattr(base, name)
        at = [*inspect.signature(usual).parameters].index("config") - 1

        def call(graph: Any, *args: Any, **how: Any) -> Any:
            config = args[at] if len(args) > at else how.get("config")
            return getattr(wrap(plain(graph), config), name)(*args, **how)

        async def acall(graph: Any, *args: Any, **how: Any) -> Any:
            return await call(graph, *args, **how)

        return functools.wraps(usual)(acall if inspect.iscoroutinefunction(usual) else call)

    names = *_CALLS, *(f"a{one}" for one in _CALLS), "astream_events"
    own = {"_titan_base": base, "__module__": base.__module__}
    return type(base.__name__, (base,), own | {one: method(one) for one in names})
