"""What holds of pauses after every entry."""

from __future__ import annotations

from titan.fsm.state.model import State
from titan.ids import RunId
from titan.limits import PAUSES_MAX


def validate_pauses(state: State) -> None:
    """Within their bound, and of runs that are there."""
    assert len(state.pauses) <= PAUSES_MAX + len(state.storage), "too many pauses"
    for key in state.pauses:
        kind, _, name = key.partition(" ")
        assert kind != "run" or RunId(name) in state.runs, f"{key} is paused and gone"
