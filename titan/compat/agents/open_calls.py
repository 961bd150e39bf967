"""Agent runs and graph calls that have begun and not finished, which a retry must not pass over."""

from __future__ import annotations

import contextlib
import os

from titan.compat.agents.versions import check_replayable
from titan.compat.steps import adapters
from titan.errors import TitanError


def expect_earlier() -> None:
    """On an adapter's import, because the retry of a script may end without taking any step."""
    if os.environ.get("TITAN_ATTEMPT_NUMBER", "1") != "1" and "TITAN_CALL_FOLDER" not in os.environ:
        with contextlib.suppress(TitanError):  # its first step reports that
            adapters.load_history()


class OpenCall:
    """One inside a step does not count, since that step is free to take another path."""

    def __init__(self, key: str, *, is_strict: bool) -> None:
        check_replayable()
        self._key = "" if adapters.enclosing_step() else key
        self._note("needed" if is_strict else "open", is_urgent=True)

    def give_up(self) -> None:
        """The task has seen it end early, and may have dealt with that."""
        self._note("open", is_urgent=False)

    def finish(self, *, has_record: bool) -> None:
        """`has_record`: that of a step follows."""
        self._note("done", is_urgent=not has_record)
        self._key = ""

    def _note(self, stage: str, *, is_urgent: bool) -> None:
        if self._key:
            adapters.note_stage(self._key, stage, is_urgent=is_urgent)
