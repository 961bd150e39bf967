"""Answers to `interrupt()` that a retry delivers again.

A parent's checkpoint does not show which of them a subgraph has stored, so the retry passes them all.
"""

from __future__ import annotations

from typing import Any

from langgraph.pregel import _algo
from langgraph.pregel._utils import is_xxh3_128_hexdigest

from titan.common.singletons import singleton
from titan.compat.agents import keep_released_name

keep_released_name(globals())


class Repeated(dict[str, Any]):
    """By the ID of their interrupt."""


def is_by_id(answer: object) -> bool:
    """As LangGraph decides it."""
    return isinstance(answer, dict) and all(map(is_xxh3_128_hexdigest, answer))


@singleton
def install() -> None:
    """LangGraph would also give the answer to a task's first interrupt to its next one."""
    usual, id_of = _algo._scratchpad, vars(_algo)["_interrupt_id"]

    def scratchpad(parent: Any, writes: Any, task: str, place: str, given: Any, *more: Any) -> Any:
        if isinstance(given, Repeated) and any(
            one == task and channel == "__resume__" and value for one, channel, value in writes
        ):
            first = id_of(place, 0)
            given = {id_: one for id_, one in given.items() if id_ != first}
        return usual(parent, writes, task, place, given, *more)

    vars(_algo).update(_scratchpad=scratchpad)
