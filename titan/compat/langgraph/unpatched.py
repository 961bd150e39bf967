"""`DurableGraph` of editions 1 and 2 with an untested LangGraph: see `agents/versions.py`."""

from __future__ import annotations

from typing import Any, cast

from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer

from titan.compat.agents.versions import begin_unpatched
from titan.compat.langgraph import wrapped_graph
from titan.integrations.langgraph import TitanSaver, durable_graph
from titan.integrations.langgraph.graph_calls import Graph, GraphCall


class DurableGraph(durable_graph.DurableGraph):
    """Runs as in edition 3. A replay is refused, since it would not restore memory and files."""

    def __init__(self, graph: Graph) -> None:
        super().__init__(wrapped_graph.plain(graph))
        saver = cast("TitanSaver", graph.checkpointer)
        if saver.serde is TitanSaver.serde:  # these editions also store values such as data frames
            saver.serde = JsonPlusSerializer(pickle_fallback=True)

    @property
    def graph(self) -> Graph:
        """The wrapped graph. In these editions, its calls go through the adapter too."""
        return cast("Graph", wrapped_graph.routed(self._graph, _callee))

    def _new_call(self, *args: Any, **options: Any) -> GraphCall:
        begin_unpatched("langgraph")
        return super()._new_call(*args, **options)

    def stream_events(self, *args: Any, **options: Any) -> Any:
        """Return LangGraph's views of `stream`."""
        return self.graph.stream_events(*args, **options)

    def astream_events(self, *args: Any, **options: Any) -> Any:
        """See `stream_events`."""
        if options.get("version") == "v3":
            return type(self._graph).astream_events(self.graph, *args, **options)
        return super().astream_events(*args, **options)


def _callee(graph: Graph, config: Any) -> Graph | DurableGraph:
    is_subgraph = "__pregel_checkpointer" in (config or {}).get("configurable", {})
    return DurableGraph(graph) if durable_graph._is_recorded() and not is_subgraph else graph
