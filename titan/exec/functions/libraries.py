"""What a function's process has imported from outside its folder.

The process names these paths, and the worker gives it no call of another run once one has changed. The
folder of installed packages stands for all of them, since installing or removing one changes it.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from typing import Final

LIBRARIES_MAX: Final = 2000
_INSTALLED: Final = "-packages/"
_STANDARD: Final = os.__file__.rpartition("/")[0] + "/"
_TITAN: Final = __file__.rsplit("/", 3)[0] + "/"


class Imports:
    """In the function's process. `root` is its folder."""

    def __init__(self, root: str) -> None:
        self._own = (root + "/", _STANDARD, _TITAN)
        self._count = 0
        self._told: set[str] = set()

    def news(self) -> tuple[bytes, ...]:
        """The paths that it has not named yet."""
        if len(sys.modules) == self._count:
            return ()
        self._count, found = len(sys.modules), set()
        modules = (one for one in sys.modules.copy().values() if issubclass(type(one), type(sys)))
        for module in modules:
            scope = object.__getattribute__(module, "__dict__")  # `vars` would load a lazy module
            if type(file := scope.get("__file__")) is str and file.startswith("/"):
                above, mark, _ = file.rpartition(_INSTALLED)
                if not file.startswith(self._own[0] if mark else self._own):
                    found.add(above + mark if mark else file)
        if copy := sys.modules.get("_titan_release"):  # It stands in for a part of that folder.
            found.add(copy.INSTALLATION + "/")
        new = sorted(found - self._told)[: max(0, LIBRARIES_MAX - len(self._told))]
        self._told.update(new)
        return tuple(map(os.fsencode, new))


class Libraries:
    """In the worker."""

    def __init__(self) -> None:
        self._stamps: dict[bytes, tuple[int, ...]] = {}

    def note(self, paths: Iterable[bytes]) -> None:
        """As they are now."""
        for path in paths:
            if len(self._stamps) < LIBRARIES_MAX:
                self._stamps[path] = _stamp(path)

    def changed(self) -> str:
        """One that has changed since; "" if there is none."""
        return next((os.fsdecode(one) for one, it in self._stamps.items() if _stamp(one) != it), "")


def _stamp(path: bytes) -> tuple[int, ...]:
    try:
        seen = os.stat(path)  # noqa: PTH116 - few imports
    except (OSError, ValueError):
        return ()
    return seen.st_ino, seen.st_size, seen.st_mtime_ns
