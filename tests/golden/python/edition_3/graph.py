"""A LangGraph graph that finishes one call and is killed in the third node of another."""

from typing import TypedDict

from langgraph.graph import END, START, StateGraph
from shop import effect, interrupt

from titan.integrations.langgraph import durable
from titan.sdk import current


class State(TypedDict):
    numbers: list


def count(state):
    number = state["numbers"][-1] + 1
    if number == 6:
        interrupt()
    effect(f"node {number}")
    return {"numbers": [*state["numbers"], number]}


builder = StateGraph(State).add_node(count).add_edge(START, "count")
builder.add_conditional_edges("count", lambda state: "count" if state["numbers"][-1] % 3 else END)
graph = durable(builder.compile())
first = graph.invoke({"numbers": [0]})
current().set_output(graph.invoke(first, {"configurable": {"thread_id": "numbers"}})["numbers"])
