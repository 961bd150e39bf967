"""A LangGraph graph that finishes one call and is killed in the third node of a stream."""

from pathlib import Path
from typing import TypedDict

from langgraph.graph import END, START, StateGraph
from shop import effect, interrupt

from titan.integrations.langgraph import durable
from titan.sdk import current

SQUARES = []


class State(TypedDict):
    numbers: tuple


def count(state):
    number = state["numbers"][-1] + 1
    if number == 6:
        interrupt()
    effect(f"node {number}")
    SQUARES.append(number**2)
    with Path("nodes.txt").open("a") as file:
        file.write(str(number))
    return {"numbers": state["numbers"] + (number,)}


builder = StateGraph(State).add_node(count).add_edge(START, "count")
builder.add_conditional_edges("count", lambda state: "count" if state["numbers"][-1] % 3 else END)
graph = durable(builder.compile())
first = graph.invoke({"numbers": (0,)})
updates = graph.stream(first, {"configurable": {"thread_id": "numbers"}})
lengths = [len(update["count"]["numbers"]) for update in updates]
current().set_output([lengths, SQUARES, Path("nodes.txt").read_text()])
