"""The objects in the process that a graph's nodes can change, and that no checkpoint holds.

Most are compared before and after each node. Stores and usage callbacks are shared by concurrent nodes as
a rule, so they report each change themselves, in the context of the node that makes it.
"""

from __future__ import annotations

import contextlib
import functools
import sys
import traceback
from collections import ChainMap, Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from types import FunctionType, MethodType, ModuleType
from typing import Any, Final

from langchain_core.callbacks import BaseCallbackHandler, UsageMetadataCallbackHandler
from langchain_core.chat_history import BaseChatMessageHistory
from langchain_core.language_models import BaseLanguageModel
from langchain_core.messages import BaseMessage
from langchain_core.messages.ai import add_usage
from langchain_core.runnables import Runnable
from langchain_core.stores import BaseStore as KeyValueStore
from langchain_core.tools import BaseTool
from langchain_core.vectorstores import InMemoryVectorStore, VectorStore
from langgraph.cache.memory import InMemoryCache
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.runtime import RunControl
from langgraph.store.base import BaseStore, GetOp
from langgraph.store.memory import InMemoryStore

from titan.compat.agents.object_changes import States, View, attributes_of, is_library, states_of
from titan.compat.agents.outside_state import view_of_code
from titan.compat.agents.unchanged import Reuse
from titan.compat.langgraph.input_digests import digest_of
from titan.compat.langgraph.shared_objects import signal_handlers
from titan.limits import OUTSIDE_ITEMS_MAX, OUTSIDE_OBJECTS_MAX

_FUNCTIONS: Final = ("func", "afunc", "coroutine")
_FRAMEWORK: Final = ("langchain", "langgraph", "langsmith", "deepagents")
_IN_MEMORY: Final = (InMemoryVectorStore, InMemorySaver)
_STATEFUL: Final = (
    *(BaseStore, KeyValueStore, VectorStore, BaseChatMessageHistory),
    *(BaseCallbackHandler, BaseLanguageModel, *_IN_MEMORY),
)
_TOTALS: Final = (int, float, list)
Report = Callable[[object, str, Any], None]  # gets an object, a kind and an edit


def function_of(node: Any) -> Any:
    """What a node or a tool calls; None if it is no function."""
    runnable = getattr(node, "bound", node)
    return next(filter(None, (getattr(runnable, one, None) for one in _FUNCTIONS)), None)


def with_totals(handlers: Iterable[object]) -> list[object]:
    """The callback handlers other than the framework's streams and tracers."""
    own = ("langgraph.", "langchain_core.tracers.")
    return [one for one in handlers if not type(one).__module__.startswith(own)]


class GraphObjects:
    """Those that `code` leads to, within limits, and all of `data`."""

    def __init__(self, *, code: Mapping[str, object], data: Mapping[str, object]) -> None:
        self._data, self._root = data, {**data, **code}
        self._reused_data, self._reused = Reuse(), Reuse()
        self._parts: dict[int, tuple[object, dict[str, object]]] = {}  # by the `id` of their holder

    def look(self) -> View:
        """As they are now."""
        data = View(self._data, special=self._states, reuse=self._reused_data).paths
        self._reused.others = data

        def states(value: Any) -> States | None:
            found = self._states(value)
            return states_of(value, ()) if found is None and id(value) in data else found

        return view_of_code(self._root, special=states, reuse=self._reused)

    def look_at(self, given: object, *, beside: View, others: Iterable[View] = ()) -> View:
        """What the input of a node or `@task` adds to them."""
        known = ChainMap(beside.paths, *(one.paths for one in others)) if others else beside.paths
        return view_of_code(
            given, special=lambda one: () if id(one) in known else self._states(one)
        )

    def look_from(self, parts: object) -> View:
        """All that the functions and arguments of background work lead to."""

        def states(value: Any) -> States | None:
            if type(value).__name__ in ("Runtime", "ToolRuntime") and _is_of_framework(value):
                return [("parts", {"context": value.context})]
            return self._states(value)

        return view_of_code(parts, special=states)

    def _states(self, value: Any) -> States | None:
        role = _role_of(value.__class__)
        if role in ("holder", "tool") or (role == "function" and _is_of_framework(value)):
            if id(value) not in self._parts:
                self._parts[id(value)] = value, _named(_stateful_in(value))
            own = [("attributes", _fields_of_tool(value))] if role == "tool" else []
            return [("parts", self._parts[id(value)][1]), *own]
        if role in ("usual", "function"):
            return None
        found = dict(getattr(value, "__dict__", ()))
        if role == "message":  # the graph gives it an ID
            found.pop("id", None)
        elif role == "totals":
            found = {k: v for k, v in found.items() if k[0] != "_" and isinstance(v, _TOTALS)}
        elif role == "reporting":
            found.pop("usage_metadata", None)
        elif role == "tables":
            found = {name: one for name, one in found.items() if isinstance(one, dict)}
        return () if role == "unwatched" else [("attributes", found)]


@functools.lru_cache(maxsize=1024)
def _role_of(kind: type) -> str:
    """Which of an object's attributes are state."""
    is_installed = is_library(str(kind.__module__))
    roles = {
        "function": kind is FunctionType,
        "message": issubclass(kind, BaseMessage),
        "reporting": issubclass(kind, InMemoryStore | UsageMetadataCallbackHandler),
        "tables": issubclass(kind, _IN_MEMORY),
        "unwatched": issubclass(kind, BaseCheckpointSaver | InMemoryCache),
        "usual": not is_installed or issubclass(kind, BaseLanguageModel),
        "totals": issubclass(kind, BaseCallbackHandler),  # the rest is a tracer's bookkeeping
        "tool": issubclass(kind, BaseTool) and not kind.__module__.startswith("langchain_core."),
        "holder": issubclass(kind, Runnable),
    }
    return next((role for role, applies in roles.items() if applies), "usual")


def _fields_of_tool(tool: BaseTool) -> dict[str, Any]:
    """Those that a library's tool adds, such as the variables of an interpreter."""
    added = type(tool).model_fields.keys() - BaseTool.model_fields.keys()
    return {name: one for name, one in vars(tool).items() if name in added}


def _module_of(value: Any) -> str:
    """Not that of a function which it wraps."""
    is_function = isinstance(value, FunctionType)
    return str(value.__globals__.get("__name__") if is_function else type(value).__module__)


def _is_of_framework(value: Any) -> bool:
    return (module := _module_of(value)).startswith(_FRAMEWORK) and is_library(module)


def _stateful_in(holder: object) -> Iterator[object]:
    """The user's nodes, tools, middleware and callbacks, wherever the framework has put them."""
    seen: dict[int, object] = {}
    waiting: list[Any] = [holder]
    while waiting and len(seen) < 10 * OUTSIDE_OBJECTS_MAX:
        if id(one := waiting.pop()) in seen or isinstance(one, str | type | ModuleType | None):
            continue
        seen[id(one)] = one
        code = one.func if isinstance(one, functools.partial) else one
        code = code.__func__ if isinstance(code, MethodType) else code
        is_tool = one is not holder and _role_of(one.__class__) == "tool"
        if is_tool or _is_stateful(one.__class__) or not is_library(_module_of(code)):
            yield one
        else:
            waiting += reversed(_parts_of(one))


@functools.lru_cache(maxsize=1024)
def _is_stateful(kind: type) -> bool:
    return issubclass(kind, _STATEFUL) or kind.__module__ == "mcp.client.session"


def _parts_of(value: Any) -> list[object]:
    if isinstance(value, dict | list | tuple):
        return [*islice(value.values() if isinstance(value, dict) else value, OUTSIDE_ITEMS_MAX)]
    if isinstance(value, functools.partial):
        return [value.func, value.args, value.keywords]
    if isinstance(value, MethodType):
        return [value.__self__, value.__func__]
    if isinstance(value, FunctionType):
        found = []
        for cell in value.__closure__ or ():
            with contextlib.suppress(ValueError):  # not assigned yet
                found.append(cell.cell_contents)
        return found
    if _is_of_framework(value) or isinstance(value, Runnable):
        return [*attributes_of(value).values()]
    return [getattr(value, "__dict__", {}).get("__wrapped__")]


def _named(objects: Iterator[object]) -> dict[str, object]:
    """By names that are the same in every attempt."""
    found, counts = {}, Counter[str]()
    for one in objects:
        name = one.__name__ if isinstance(one, FunctionType | MethodType) else type(one).__name__
        found[name + "'" * counts[name]] = one
        counts[name] += 1
    return found


def install(report: Report, *, lock: contextlib.AbstractContextManager[Any]) -> None:
    """Makes stores, usage callbacks and `RunControl` report. "read": a store hands out an item."""
    prepare, put = InMemoryStore._prepare_ops, InMemoryStore._apply_put_ops
    count, drain = UsageMetadataCallbackHandler.on_llm_end, RunControl.request_drain

    def prepare_ops(store: InMemoryStore, ops: Any) -> Any:
        for op in (ops := list(ops)):
            if isinstance(op, GetOp) and op.namespace not in store._data:
                report(store, "namespace", op.namespace)  # it is listed from now on
        results, _, searches = prepared = prepare(store, ops)
        read = [one for op, one in zip(ops, results, strict=True) if isinstance(op, GetOp) and one]
        for item in (*read, *(one for _, found in searches.values() for one, _ in found)):
            report(store, "read", item)
        return prepared

    def apply_put_ops(store: InMemoryStore, ops: Any) -> None:
        with lock:
            before = {place: item_at(store, place) for place in ops}
            put(store, ops)
            for place, item in before.items():
                report(store, "put", (place, item))

    def on_llm_end(handler: UsageMetadataCallbackHandler, response: Any, **how: Any) -> None:
        count(handler, response, **how)
        count(alone := UsageMetadataCallbackHandler(), response, **how)
        if alone.usage_metadata:
            report(handler, "usage", alone.usage_metadata)

    def request_drain(control: RunControl, *args: Any, **how: Any) -> None:
        drain(control, *args, **how)
        handlers = {getattr(one, "__code__", None) for one in signal_handlers()}
        if handlers.isdisjoint(frame.f_code for frame, _ in traceback.walk_stack(sys._getframe())):
            report(control, "drain", control.drain_reason)  # a signal is only about this attempt

    setattr(RunControl, "request_drain", request_drain)  # noqa: B010
    setattr(InMemoryStore, "_prepare_ops", prepare_ops)  # noqa: B010
    setattr(InMemoryStore, "_apply_put_ops", apply_put_ops)  # noqa: B010
    setattr(UsageMetadataCallbackHandler, "on_llm_end", on_llm_end)  # noqa: B010


def item_at(store: InMemoryStore, place: tuple[tuple[str, ...], str]) -> Any:
    """None if there is none. Unlike `get`, it adds no namespace."""
    return store._data.get(place[0], {}).get(place[1])


def item_digest(item: Any) -> str:
    """Without its times."""
    return digest_of(item and item.value)


def put_edit(store: InMemoryStore, place: Any, *, before: str) -> tuple[Any, ...]:
    """With the item's vectors, which would cost another call of the model."""
    return place, before, item_at(store, place), store._vectors.get(place[0], {}).get(place[1])


def apply_reported(owner: Any, kind: str, edit: Any) -> bool:
    """Returns False if it would replace another item than it did."""
    if kind == "usage":
        with owner._lock:
            for model, usage in edit.items():
                earlier = owner.usage_metadata.get(model)
                owner.usage_metadata[model] = add_usage(earlier, usage) if earlier else usage
    elif kind == "namespace":
        owner._data.setdefault(edit, {})
    else:
        (namespace, key), before, item, vectors = edit
        if item_digest(item_at(owner, (namespace, key))) != before:
            return False
        for table, value in (owner._data, item), (owner._vectors, vectors):
            table[namespace][key] = value
            if value is None:
                del table[namespace][key]
    return True
