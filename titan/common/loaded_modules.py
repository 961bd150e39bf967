"""Modules that matter only if something else has imported them."""

from __future__ import annotations

import sys
from types import ModuleType


def loaded_module(name: str) -> ModuleType | None:
    """Return the module once its import has ended.

    `sys.modules` has it from the start of the import, so another thread can find it without its names.
    """
    module = sys.modules.get(name)
    return None if getattr(getattr(module, "__spec__", None), "_initializing", False) else module
