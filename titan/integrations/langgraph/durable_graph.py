"""`durable(graph)`: each call of the graph happens once per job, however many attempts the job takes.

A call is two steps. The first gives it a token, and the second records its result. A retry therefore finds
the call finished, or continues it from LangGraph's checkpoints: see `graph_calls.py`.
"""

from __future__ import annotations

import asyncio
import copy
import functools
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any

from langchain_core.runnables import Runnable, RunnableConfig
from langgraph.config import get_config
from langgraph.types import StateSnapshot, StateUpdate

from titan.errors import UserError
from titan.integrations.in_job import is_in_job
from titan.integrations.langgraph.graph_calls import Graph, GraphCall, place_in
from titan.integrations.langgraph.saver import CALL_MARK, TitanSaver
from titan.sdk import current, step


def durable(graph: Graph) -> DurableGraph:
    """Returns a compiled graph whose calls a retry of the job starts, resumes or replays as needed.

    A graph without a checkpointer gets a `TitanSaver`.
    """
    if not hasattr(graph, "checkpointer"):
        raise UserError(
            f"durable takes a compiled graph, not a {type(graph).__name__}",
            hint="call builder.compile(), or invoke other runnables in a step",
        )
    if graph.checkpointer:
        return DurableGraph(graph)
    saver = TitanSaver()
    saver.is_default = True
    graph = copy.copy(graph)  # its own `copy` loses the classes of its state and output
    graph.checkpointer = saver
    return DurableGraph(graph)


class DurableGraph(Runnable[Any, Any]):
    """What `durable` returns. Its methods take the same arguments as those of `graph`."""

    def __init__(self, graph: Graph) -> None:
        if not isinstance(graph.checkpointer, TitanSaver):
            raise UserError(
                f"a durable graph needs a TitanSaver, not {type(graph.checkpointer).__name__}",
                hint="compile it without a checkpointer; its threads then outlive the program, so "
                "give each conversation its own thread_id",
            )
        self._graph: Graph = graph

    @property
    def graph(self) -> Graph:
        """The wrapped graph, for its other attributes. A retry repeats calls that are made on it."""
        return self._graph

    def _new_call(
        self, kind: str, given: Any, config: RunnableConfig | None, how: Any
    ) -> GraphCall:
        current()._find_parts_with(_durable_node)
        return GraphCall(self._graph, kind=kind, given=given, config=config, options=how)

    def invoke(self, input: Any, config: RunnableConfig | None = None, **how: Any) -> Any:  # noqa: A002
        """Runs the graph to its end or its next interrupt."""
        if not _is_recorded():
            return self._graph.invoke(input, config, **how)
        if how.get("stream_mode", "values") != "values":
            return list(self.stream(input, config, **how))
        call = self._new_call("invoke", input, config, how)

        def run(_shown: Any) -> Any:
            output = self._graph.invoke(call.remaining_input(), call.config, **call.options)
            call.add_messages()
            return output

        call.begin()
        result = step("graph invoke", key=call.token)(run, input)
        call.finish()
        return result

    async def ainvoke(self, input: Any, config: RunnableConfig | None = None, **how: Any) -> Any:  # noqa: A002
        """See `invoke`."""
        if not _is_recorded():
            return await self._graph.ainvoke(input, config, **how)
        if how.get("stream_mode", "values") != "values":
            return [item async for item in self.astream(input, config, **how)]
        call = self._new_call("invoke", input, config, how)

        async def run(_shown: Any) -> Any:
            given = await asyncio.to_thread(call.remaining_input)
            output = await self._graph.ainvoke(given, call.config, **call.options)
            await asyncio.to_thread(call.add_messages)
            return output

        await call.abegin()
        result = await step("graph invoke", key=call.token)(run, input)
        await asyncio.to_thread(call.finish)
        return result

    def stream(self, input: Any, config: RunnableConfig | None = None, **how: Any) -> Iterator[Any]:  # noqa: A002
        """Yields the graph's output as it runs. A retry first repeats that of finished supersteps."""
        if not _is_recorded():
            yield from self._graph.stream(input, config, **how)
            return
        call = self._new_call("stream", input, config, how)

        def run(_shown: Any) -> Iterator[Any]:
            yield from call.earlier_items()
            for item in self._graph.stream(call.remaining_input(), call.config, **call.options):
                yield from call.pass_on(item)
            call.add_messages()

        call.begin()
        yield from step("graph stream", key=call.token)(run, input)
        call.finish()

    def astream(
        self,
        input: Any,  # noqa: A002
        config: RunnableConfig | None = None,
        **how: Any,
    ) -> AsyncIterator[Any]:
        """See `stream`."""
        return self._astream("stream", self._graph.astream, input, config, how)

    def astream_events(
        self,
        input: Any,  # noqa: A002
        config: RunnableConfig | None = None,
        **how: Any,
    ) -> Any:
        """Yields the graph's events. A resumed call yields only those of its remaining work."""
        if how.get("version") == "v3":
            raise UserError(
                'a durable graph does not support the deprecated events of version "v3"',
                hint='use stream(…, stream_mode=["messages", "updates"])',
            )
        return self._astream("events", self._graph.astream_events, input, config, how)

    async def _astream(
        self, kind: str, source: Any, first: Any, config: RunnableConfig | None, how: Any
    ) -> AsyncIterator[Any]:
        if not _is_recorded():
            async for item in source(first, config, **how):
                yield item
            return
        call = self._new_call(kind, first, config, how)

        async def items() -> AsyncIterator[Any]:
            for item in await asyncio.to_thread(call.earlier_items):
                yield item
            given = await asyncio.to_thread(call.remaining_input)
            async for item in source(given, call.config, **call.options):
                for passed in await call.apass_on(item):
                    yield passed
            await asyncio.to_thread(call.add_messages)

        async def run(_shown: Any) -> AsyncIterator[Any]:
            return items()

        await call.abegin()
        async for item in await step(f"graph {kind}", key=call.token)(run, first):
            yield item
        await asyncio.to_thread(call.finish)

    def get_state(self, config: RunnableConfig, *, subgraphs: bool = False) -> StateSnapshot:
        """Returns the thread's state. A retry gets the state that it had at this point of the job."""

        def read() -> StateSnapshot:
            return self._graph.get_state(config, subgraphs=subgraphs)

        key = *place_in(self._graph, config), subgraphs
        return step("graph state", key=key)._interchangeable()(read) if _is_recorded() else read()

    async def aget_state(self, config: RunnableConfig, *, subgraphs: bool = False) -> StateSnapshot:
        """See `get_state`."""
        return await asyncio.to_thread(self.get_state, config, subgraphs=subgraphs)

    def get_state_history(self, config: RunnableConfig, **how: Any) -> Iterator[StateSnapshot]:
        """Yields the thread's states up to this point of the job, the newest first."""

        def read() -> list[StateSnapshot]:
            return list(self._graph.get_state_history(config, **how))

        key = place_in(self._graph, config)
        recorded = step("graph history", key=key)._interchangeable()
        return iter(recorded(read) if _is_recorded() else read())

    async def aget_state_history(
        self, config: RunnableConfig, **how: Any
    ) -> AsyncIterator[StateSnapshot]:
        """See `get_state_history`."""
        for state in await asyncio.to_thread(self.get_state_history, config, **how):
            yield state

    def get_graph(self, config: RunnableConfig | None = None, **how: Any) -> Any:
        """Returns the drawing of the wrapped graph."""
        return self._graph.get_graph(config, **how)

    def update_state(self, config: RunnableConfig, *args: Any, **how: Any) -> Any:
        """Updates the thread's state once, and returns the configuration of the new checkpoint."""
        return self.bulk_update_state(config, [[StateUpdate(*args, **how)]])

    async def aupdate_state(self, config: RunnableConfig, *args: Any, **how: Any) -> Any:
        """See `update_state`."""
        return await asyncio.to_thread(self.update_state, config, *args, **how)

    def bulk_update_state(
        self, config: RunnableConfig, supersteps: Sequence[Sequence[StateUpdate]]
    ) -> RunnableConfig:
        """As `update_state`, for each superstep."""
        if not (_is_recorded() and supersteps and all(supersteps)):  # LangGraph says what is wrong
            return self._graph.bulk_update_state(config, supersteps)
        return functools.reduce(self._update, supersteps, config)

    async def abulk_update_state(
        self, config: RunnableConfig, supersteps: Sequence[Sequence[StateUpdate]]
    ) -> RunnableConfig:
        """See `bulk_update_state`."""
        return await asyncio.to_thread(self.bulk_update_state, config, supersteps)

    def _update(self, config: RunnableConfig, updates: Sequence[StateUpdate]) -> Any:
        call = self._new_call("update", updates, config, {})

        def run(*_shown: Any) -> Any:
            return call.own_checkpoint() or self._graph.bulk_update_state(call.config, [updates])

        call.begin()
        return step("graph update", key=call.token)(run, *(update[0] for update in updates))


def _running_config() -> RunnableConfig:
    try:
        return get_config()
    except RuntimeError:  # no runnable is running
        return {}


def _is_recorded() -> bool:
    """A call is not recorded outside a job, nor in a node, whose own graph has the checkpoints."""
    return is_in_job() and "checkpoint_ns" not in _running_config().get("configurable", {})


def _durable_node() -> str:
    """Return the path of the running node or `@task`, which is the same in every attempt, or ""."""
    config = _running_config()
    metadata = config.get("metadata", {})
    if CALL_MARK not in metadata or "langgraph_path" not in metadata:
        return ""
    checkpoints = config.get("configurable", {}).get("checkpoint_map", {})
    if len(set(checkpoints.values())) > 1:  # it is in a subgraph
        return str(metadata["langgraph_checkpoint_ns"])
    # A task's ID depends on its checkpoint, and an entrypoint starts before that is stored.
    return f"{metadata['langgraph_step']} {metadata['langgraph_path']}"
