"""What tells one graph from another in every attempt."""

from __future__ import annotations

import dis
import functools
from types import FunctionType
from typing import Any

from langgraph.pregel import Pregel

from titan.compat.agents.object_changes import variables_of
from titan.compat.langgraph.graph_objects import function_of
from titan.compat.langgraph.input_digests import digest_of

_Graph = Pregel[Any, Any, Any, Any]


def shape_of(graph: _Graph) -> str:
    """A digest of its name, and of its nodes with their functions and edges."""
    nodes = []
    for name, node in sorted(graph.nodes.items()):
        code = getattr(function_of(node), "__code__", None)
        nodes.append(
            (name, code and (code.co_qualname, code.co_firstlineno), sorted(node.triggers))
        )
    builder = getattr(graph, "builder", None)
    edges, branches = sorted(getattr(builder, "edges", ())), getattr(builder, "branches", {})
    return digest_of([graph.name, nodes, edges, sorted((it, *one) for it, one in branches.items())])


def shapes_of(graph: _Graph) -> str:
    """The same, with its subgraphs."""
    inner = (one for _, one in graph.get_subgraphs(recurse=True) if isinstance(one, Pregel))
    return digest_of([shape_of(graph), sorted(map(shape_of, inner))])


def enclosed_by(graph: _Graph) -> list[object]:
    """The numbers and texts that a factory has given to its nodes. Those that a node assigns are state."""
    found: list[object] = []
    for node in graph.nodes.values():
        function = function_of(node)
        while isinstance(function, functools.partial):
            found += (*function.args, *function.keywords.values())
            function = function.func
        if isinstance(function, FunctionType):
            code = function.__code__
            stored = {it.argval for it in dis.get_instructions(code) if it.opname == "STORE_DEREF"}
            variables = variables_of(function)
            found += (variables.get(name) for name in code.co_freevars if name not in stored)
            found += function.__defaults__ or ()
    return [one for one in found if isinstance(one, str | int | float)]
