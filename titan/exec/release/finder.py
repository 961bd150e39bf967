"""Makes a Python import Titan and its dependencies from the worker's copy instead of the installation.

Each copy has this file as a module that runs whenever a job's Python starts, so it imports only what the
interpreter has loaded by then. The copy answers for the installation's own entry in `sys.path`: whatever
comes before that entry still wins, and all other packages still come from the installation.
"""

from __future__ import annotations

import os
import sys
from _frozen_importlib_external import (  # type: ignore[attr-defined]
    FileFinder,
    _get_supported_file_loaders,
)

TYPE_CHECKING = False  # `typing` is slow to import; type checkers know the name
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec
    from types import ModuleType


class Finder(FileFinder):
    """`owners` has the metadata folder of each copied module, and `stamps` the `stamp` of that folder."""

    def __init__(
        self, path: str, copy: str, owners: dict[str, str], stamps: dict[str, int]
    ) -> None:
        super().__init__(path, *_get_supported_file_loaders())
        self._copy = FileFinder(copy, *_get_supported_file_loaders())
        self._owners, self._stamps = owners, stamps

    def find_spec(self, fullname: str, target: ModuleType | None = None) -> ModuleSpec | None:
        """Find a module in the copy, or else in the installation."""
        if fullname in self._owners and not self._is_upgraded_alone(self._owners[fullname]):
            found = self._copy.find_spec(fullname, target)
            if found is not None and found.loader is not None:  # Others share a namespace package.
                return found
        return super().find_spec(fullname, target)

    def _is_upgraded_alone(self, owner: str) -> bool:
        """Whether a dependency was replaced without Titan: other packages may need the new version."""
        if not self._stamps or self._is_unchanged(owner):
            return False
        if not self._is_unchanged(self._owners["titan"]):
            return False
        start = owner.partition("-")[0].lower() + "-"
        names = os.listdir(self.path)  # noqa: PTH208 - few imports
        return any(stamp(self.path, one) for one in names if one.lower().startswith(start))

    def _is_unchanged(self, owner: str) -> bool:
        return stamp(self.path, owner) == self._stamps[owner]


def stamp(installation: str, metadata: str) -> int:
    """Return when a distribution was installed, or 0 if it is missing. Installers write RECORD last."""
    try:
        return os.stat(f"{installation}/{metadata}/RECORD").st_mtime_ns  # noqa: PTH116 - few imports
    except OSError:
        return 0


def install(installation: str, copy: str, owners: dict[str, str], stamps: dict[str, int]) -> None:
    """Use the copy from now on. Without `stamps`, no later version of a dependency is used either."""
    name = installation.rpartition("/")[2]

    def is_installation(path: str) -> bool:
        return path.rstrip("/").endswith(name) and os.path.realpath(path) == installation

    def hook(path: str) -> Finder:
        if not is_installation(path):
            raise ImportError(path)
        return Finder(path, copy, owners, stamps)

    sys.path_hooks.insert(0, hook)
    for path in [one for one in sys.path_importer_cache if is_installation(one)]:
        del sys.path_importer_cache[path]
