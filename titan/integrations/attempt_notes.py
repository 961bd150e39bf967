"""What an adapter records apart from a call's step, because that step is finished or never will be."""

from __future__ import annotations

import contextlib
import contextvars
from typing import Any

from titan.sdk import current, step


class _NotNoted(Exception):
    """Keeps a look for a step from recording it."""


class AttemptNotes:
    """Each attempt can leave one under this name and key. They belong to no enclosing step."""

    def __init__(self, name: str, key: str) -> None:
        self._name, self._key, self._number = name, key, current().number

    def write(self, value: object) -> None:
        """`value` must not be None."""
        self._step(self._number, value)

    def latest(self) -> Any:
        """That of the last earlier attempt which has left one; None if none has."""
        for number in reversed(range(1, self._number)):
            with contextlib.suppress(_NotNoted):
                return self._step(number, None)
        return None

    def _step(self, attempt: int, value: object) -> Any:
        def noted() -> Any:
            if value is None:
                raise _NotNoted
            return value

        return contextvars.Context().run(step(self._name, key=(self._key, attempt)), noted)
