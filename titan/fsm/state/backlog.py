"""The index of the packed calls in `State.runs`. See `titan/fsm/backlog/DESIGN.md`."""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Final

from titan.fsm.state.lines import Line
from titan.ids import RunId

if TYPE_CHECKING:
    from titan.fsm.state.packed import Form, PackedCall

BY_TIMER: Final = attrgetter("timer_ms", "timer_seq")


class Backlog:
    """Derived from `State.runs`, so any two compare as equal."""

    __slots__ = ("changes", "forms", "reached", "timed", "whole")

    def __init__(self) -> None:
        self.forms: dict[bytes, Form] = {}  # by key; each has calls
        self.timed: Line[PackedCall] = Line(BY_TIMER)  # the calls that hold their own timer
        self.changes = 0  # counts the calls that have come or gone
        # The runs that are not packed, in no order. None while the cluster has few live runs.
        self.whole: dict[RunId, None] | None = None
        # The runs that handlers have got since the last packing, each with the form that it had.
        self.reached: dict[RunId, Form | None] = {}

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Backlog)

    __hash__ = None  # type: ignore[assignment]

    def __del__(self) -> None:
        # Calls and forms refer to each other, and the collector does not track calls.
        for form in self.forms.values():
            form.clear()

    def add(self, call: PackedCall) -> None:
        """Index a call."""
        self.changes += 1
        self.forms[call.form.key] = call.form
        call.form.add(call)
        if call.timer_seq:
            self.timed.add(call)

    def remove(self, call: PackedCall) -> None:
        """Remove a call from the index, and its form if that has no other."""
        self.changes += 1
        call.form.remove(call)
        if not call.form.calls:
            del self.forms[call.form.key]
        if call.timer_seq:
            self.timed.remove(call)
