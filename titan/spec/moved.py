"""Keeps the module paths that running jobs of release 0.3.0 import on first use.

A job outlives the upgrade of its worker, and its later imports read the new installation. The modules that
call `forward` serve those imports. Type checkers do not see the forwarded names, so Titan cannot use them.
"""

import importlib


def forward(module: str, *, to: str) -> None:
    """Look up the names that `module` lacks in the module `to`, which is imported only then."""

    def find(name: str) -> object:
        if name.startswith("_"):  # the import system probes for some
            raise AttributeError(name)
        return getattr(importlib.import_module(to), name)

    vars(importlib.import_module(module))["__getattr__"] = find


def forward_frozen(module: str) -> None:
    """Forward a module that only the calls of editions 1 and 2 use to its namesake in their package."""
    forward(module, to=f"titan.compat.calls.{module.rpartition('.')[2]}")
