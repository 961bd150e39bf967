"""Refuses to save a graph if a task was submitted while it was built, which no run would repeat."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from titan.errors import UserError

if TYPE_CHECKING:
    from titan.sdk.graph.pipeline import Pipeline

_REMEDY: Final = "save a task that makes these calls"


def check(graph: Pipeline) -> None:
    """Before it is saved. Raises `UserError`."""
    if graph._submitted:
        raise UserError(
            f"{graph._submitted} was submitted while {graph.name} was built, so no run would have it",
            hint=f"call it without submit or map, move it before the block, or {_REMEDY}",
        )
