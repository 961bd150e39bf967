"""The failed requests that a pydantic-ai agent has recovered from, by a hook or another request.

A replay gets their errors again. If it sent them, one might succeed and lead to other tool calls.
"""

from __future__ import annotations

import functools
from collections import Counter

from titan.compat.agents import keep_released_name
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.agents.call_journal import refusal
from titan.compat.steps import adapters
from titan.sdk import current

keep_released_name(globals())


class ModelErrors:
    """Of one agent run."""

    def __init__(self, run: str) -> None:
        self._notes = AttemptNotes("model error", run)
        self._asked = Counter[str]()
        self._unrecorded: dict[str, bytes] = {}

    def next_at(self, place: str) -> str:
        """Identifies a request among those at this place in the conversation."""
        self._asked[place] += 1
        return f"{place} {self._asked[place]}"

    def note(self, request: str, error: Exception) -> None:
        """A retry sends it again, unless `record` follows."""
        self._unrecorded[request] = adapters.dump_error(error)

    def record(self) -> None:
        """The agent has recovered."""
        if self._unrecorded:
            self._notes.write(self._unrecorded)
            self._unrecorded = {}

    def raise_earlier(self, request: str, *, name: str) -> None:
        """Does nothing unless an earlier attempt has recovered from its error."""
        if (data := self._earlier.get(request)) is None:
            return
        if (error := adapters.load_error(data) if data else None) is None:
            error = refusal(name, "its error could not be recorded", hint="start a new run")
            current()._note_if_refusal(error)
        raise error

    @functools.cached_property
    def _earlier(self) -> dict[str, bytes]:
        return {request: data for one in self._notes.every() for request, data in one.items()}
