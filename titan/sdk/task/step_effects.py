"""The effects that editions 1 and 2 infer for a step. Their records name this module."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

from titan.sdk.task.files.changes import FileChange


class Effects(NamedTuple):
    """Recorded steps refer to this class by name."""

    result: bytes = b""  # as it would be recorded without effects
    files: Sequence[FileChange] = ()
    memory: object = None  # from a `StepMemory`
    variable: str = ""  # one that has changed, and is not restored
    ends: Sequence[int] = ()  # in `files`: of the function, and then of each item of its stream
    store: str = ""  # a shelf or an unnamed file that it has written, and that is not restored


class InferredEffects(Protocol):
    """Observes and repeats the effects of one step."""

    def watched(self) -> AbstractContextManager[None]:
        """Observe the step's function."""

    def around_item(self) -> AbstractContextManager[None]:
        """Observe the code that produces one item of its stream."""

    def made(self, result: object = None) -> Effects:
        """Return the effects so far."""

    def before_error(self) -> bytes:
        """Return the effects of a failed step, encoded for the task's history."""

    def repeat(self, recorded: Effects) -> None:
        """Repeat the effects of its function. Raises `Conflict` if that is impossible."""

    def repeat_part(self, *, is_last: bool = False) -> None:
        """Repeat the effects before the next item of its stream, or before the end."""
