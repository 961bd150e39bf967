"""The user's modules that a tool or node is the first to import.

No view had them before that call, so they are compared with their state at the end of their import.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import ModuleType
from typing import Any


class ImportWatcher:
    """A finder for `sys.meta_path`. It loads nothing itself."""

    def __init__(self, on_import: Callable[[ModuleType], object]) -> None:
        self._on_import = on_import

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """That of the finders behind it."""
        others = sys.meta_path[sys.meta_path.index(self) + 1 :]
        found = (one.find_spec(name, path, target) for one in others if hasattr(one, "find_spec"))
        spec = next(filter(None, found), None)
        if spec is not None and type(spec.loader) is SourceFileLoader:
            self._watch(spec.loader)
        return spec

    def _watch(self, loader: Any) -> None:
        def exec_module(module: ModuleType) -> None:
            del loader.exec_module
            loader.exec_module(module)
            self._on_import(module)

        if "-packages/" not in loader.path:
            loader.exec_module = exec_module
