"""Importing this loads the client with all that its modules import lazily.

It is for a process whose forks would each load them again, and for one that must not stall later.
"""

from __future__ import annotations

import importlib
import sys


def _load(name: str) -> None:
    importlib.import_module(name)
    while missing := {
        lazy
        for owner, module in list(sys.modules.items())
        if owner.startswith("titan.")
        for lazy in getattr(module, "__lazy_modules__", ())
        if lazy not in sys.modules
    }:
        for lazy in sorted(missing):
            importlib.import_module(lazy)


_load("titan.sdk.async_client")
