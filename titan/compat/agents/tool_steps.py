"""What a user's step changes in memory inside a pydantic-ai tool.

A tool that is killed after such a step runs again, and skips the step. So the step needs its own record.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from pydantic_ai import RunContext
from pydantic_ai.usage import RunUsage

from titan.compat.agents import keep_released_name
from titan.compat.agents.call_journal import Call, refusal
from titan.compat.agents.harmless import drop_clients, is_cache
from titan.compat.agents.left_work import HINT, Handover, Left
from titan.compat.agents.object_changes import States, View, apply, states_of
from titan.compat.agents.outside_state import OutsideState, dump_changes, note_loss, view_of_code
from titan.compat.agents.run_context import restorable_parts
from titan.compat.agents.usage_shares import measured
from titan.compat.steps import adapters

keep_released_name(globals())


class _Record(NamedTuple):
    """Of the step's function, or of one item of its stream. Recorded steps refer to it by name."""

    data: bytes
    usage: RunUsage
    loss: str  # why it cannot be replayed
    is_outside: bool  # only variables outside `deps` have changed


class Tool(NamedTuple):
    """A running call of one. `call` is in the journal of `deps`, and `beside` in that of `outside`."""

    call: Call
    beside: Call
    outside: OutsideState
    usage: RunUsage
    on_late: Callable[[], None]
    steps: set[ToolStep]  # that are running

    def look_at(self, parts: object) -> View:
        """What these functions and arguments lead to."""

        def states(value: Any) -> States | None:
            if isinstance(value, RunContext):
                names = "deps", "pending_messages", "metadata"
                return [
                    (
                        "parts",
                        {name: getattr(value, name) for name in names} | restorable_parts(value),
                    )
                ]
            if value is self.usage:
                return []
            if self.call.journal.watches(value):
                return states_of(value, self.outside.packages)
            return self.outside.states_of_framework(value)

        return view_of_code(parts, packages=self.outside.packages, special=states)


def check_left(left: Left | None, *, name: str, is_kept: bool = False) -> None:
    """For a replay. `is_kept`: the call seems to have put its task or future into a variable."""
    if left and (is_kept or not left.has_settled()):
        note_loss(name, refusal(name, f"it {left.why}", hint=f"{HINT}; then start a new run"))


class ToolStep:
    """A `StepMemory`. It watches only what the step's function and arguments lead to."""

    def __init__(self, tool: Tool, name: str, _key: str, parts: object) -> None:
        self._tool, self._name, self._parts = tool, name, parts
        self._records: list[_Record | Left] = []
        self._above: set[ToolStep] = set()
        self._had_company = False

    def _inner(self, name: str, key: str, parts: object) -> ToolStep:
        made = ToolStep(self._tool, name, key, parts)
        made._above = {self, *self._above}
        return made

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """Around the step's code."""
        tool, before = self._tool, self._look()
        handover = Handover(tool.look_at)
        tool.steps.add(self)
        for other in tool.steps - {self} - self._above:
            other._had_company = self._had_company = True
        try:
            with (
                measured(tool.usage, on_late=tool.on_late) as share,
                adapters.watching_steps(self._inner),
                handover.watched(),
            ):
                yield
        finally:
            tool.steps.discard(self)
            self._records += filter(None, [handover.left])
            self._compare(before, usage=share.own if share.is_exact else None)

    def _compare(self, before: View, *, usage: RunUsage | None) -> None:
        found, calls = before.changes(self._look()), (self._tool.call, self._tool.beside)
        drop_clients(before, found)
        found[:] = [one for one in found if not is_cache(before, one[0])]
        data, loss = dump_changes(before, found)
        if found and (self._had_company or any(it.shares(one[0]) for it in calls for one in found)):
            loss = "its objects changed while other tools or steps ran"
        if usage is None:
            self._records.append(_Record(b"", RunUsage(), "its usage is unknown", is_outside=False))
        elif found or usage != RunUsage():
            is_outside = not any(calls[0].journal.watches(one[0]) for one in found)
            self._records.append(_Record(data, usage, loss, is_outside))

    def record(self) -> object:
        """For `replay`."""
        return self._records

    def replay(self, recorded: Any) -> None:
        """Raises `Conflict` if it cannot make the changes again."""
        for one in recorded or ():
            if isinstance(one, Left):
                check_left(one, name=self._name)
                continue
            self._tool.usage.incr(one.usage)
            why = one.loss
            try:
                apply(() if why else self._look().load(one.data))
            except Exception as error:  # each class refuses in its own way
                why = f"its changes cannot be made again ({error!r})"
            if why and not one.is_outside:
                raise refusal(self._name, why)
            if why:
                note_loss(self._name, refusal(self._name, why))

    def _look(self) -> View:
        return self._tool.look_at(self._parts)
