"""The versions of Python on which a task has named its steps and calls, since some names depend on them.

The history has an entry for each. 0.6.0 wrote none, so its tasks may have used any version.
"""

from __future__ import annotations

import sys
from typing import Final, NoReturn

from titan.sdk.task.history import History

VERSION = f"3.{sys.version_info.minor}"
VERSIONS: Final = tuple(f"3.{minor}" for minor in range(11, max(15, sys.version_info.minor) + 1))
_FIRST: Final = b"1"  # in the first entry, which shows that none is missing


def other_versions() -> list[str]:
    """Return all supported versions but this one, from the oldest."""
    return [version for version in VERSIONS if version != VERSION]


class UsedPythons:
    """Those for one subject, `lambdas` or `calls`. `is_first`: no earlier attempt has left any of those."""

    def __init__(self, history: History, *, subject: str, is_first: bool) -> None:
        self._history, self._prefix = history, f"python of {subject} "
        entries = {version: history.recorded.get(self._prefix + version) for version in VERSIONS}
        is_complete = is_first or _FIRST in entries.values()
        self._value = _FIRST if is_first else b""
        self._is_noted = entries[VERSION] is not None
        self.recorded = [version for version in other_versions() if entries[version] is not None]
        self.possible = self.recorded if is_complete else other_versions()
        self.is_unknown = not (is_complete or self._is_noted or self.recorded)

    def note_own(self) -> None:
        """Record that this version has named a new step or call."""
        if not self._is_noted:
            self._history.keep(self._prefix + VERSION, self._value)
            self._is_noted = True

    def refuse(self, why: str, *, hint: str) -> NoReturn:
        """Raise `Conflict`, after which the task cannot complete."""
        why = f"{why}, but now runs on {VERSION}"
        self._history.note_refusal(why)
        self._history.leave(why, hint=hint)
