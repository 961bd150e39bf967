"""What an adapter records apart from a call's step, because that step is finished or never will be."""

from __future__ import annotations

import contextlib
import contextvars
from collections.abc import Iterator
from typing import Any, Final

from titan.compat.agents import keep_released_name
from titan.sdk.task.context import current
from titan.sdk.task.step_function import step

keep_released_name(globals())

_VALUE: Final = contextvars.ContextVar[object]("a note, which is no input of its step")


class _NotNoted(Exception):
    """Keeps a look for a step from recording it."""


class AttemptNotes:
    """Each attempt can leave some under this name and key. They belong to no enclosing step."""

    def __init__(self, name: str, key: str) -> None:
        self._name, self._key, self._number = name, key, current().number

    def write(self, value: object) -> None:
        """`value` must not be None."""
        self._step(self._number, value)

    def latest(self) -> Any:
        """The first of the last earlier attempt which has left one; None if none has."""
        for number in reversed(range(1, self._number)):
            with contextlib.suppress(_NotNoted):
                return self._step(number, None)
        return None

    def every(self) -> Iterator[Any]:
        """Those of all earlier attempts, in their order."""
        for number in range(1, self._number):
            with contextlib.suppress(_NotNoted):
                while True:  # equal steps are numbered
                    yield self._step(number, None)

    def _step(self, attempt: int, value: object) -> Any:
        """A step with a key would count as a cleanup if it were taken while an error passes."""
        scope = contextvars.Context()
        scope.run(_VALUE.set, value)
        return scope.run(step, self._name, _noted, self._key, attempt)


def _noted(_call: str, _attempt: int) -> Any:
    if (value := _VALUE.get()) is None:
        raise _NotNoted
    return value
