"""Names that differ only in case or Unicode form, which the usual file system of macOS takes for one."""

from __future__ import annotations

import unicodedata
from collections.abc import Iterable
from pathlib import Path

from titan.exec.attempt_errors import CannotStart


class FoldedNames:
    """The paths that are written to a folder, of which none may silently replace another."""

    def __init__(self, folder: Path) -> None:
        self._is_folding = _ignores_case(folder)
        self._seen: dict[str, str] = {}

    def add(self, names: Iterable[str]) -> None:
        """Raise `CannotStart` if the file system cannot tell a name from an earlier one."""
        for name in names if self._is_folding else ():
            first = self._seen.setdefault(unicodedata.normalize("NFD", name).casefold(), name)
            if first != name:
                raise CannotStart(
                    f"{first!r} and {name!r} are the same name on this worker's file system",
                    hint="rename one, or put the worker's --data on a case-sensitive volume",
                )


def _ignores_case(folder: Path) -> bool:
    while folder.name and folder.name == folder.name.swapcase():
        folder = folder.parent
    try:
        return bool(folder.name) and folder.with_name(folder.name.swapcase()).samefile(folder)
    except OSError:
        return False
