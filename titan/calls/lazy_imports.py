"""Makes the imports that a function's module has deferred with `lazy import`.

Until its first use, such a global holds a placeholder, which can be neither pickled nor compared.
"""

from __future__ import annotations

import contextlib
import functools
import sys
import types
from collections.abc import Collection
from typing import Any, Final

PLACEHOLDER: Final = getattr(types, "LazyImportType", None)  # from Python 3.15


def resolve(scope: dict[str, Any], *, names: Collection[str]) -> None:
    """Import what the names stand for in these globals. A placeholder stays if its import fails."""
    for name in names:
        if type(scope.get(name)) is PLACEHOLDER:
            with contextlib.suppress(Exception):  # The code may use the name only for an attribute.
                scope[name] = scope[name].resolve()


def resolve_submodules(scope: dict[str, Any], *, names: Collection[str]) -> None:
    """Import `email.utils` if the names hold `email` and `utils`. cloudpickle sends only loaded ones."""
    packages = {one.__name__: one for one in map(scope.get, names) if type(one) is types.ModuleType}
    for pending in list(getattr(sys, "lazy_modules", ())) if packages else ():
        for name, package in packages.items():
            below = pending.removeprefix(f"{name}.").split(".")
            if pending.startswith(f"{name}.") and all(one in names for one in below):
                with contextlib.suppress(Exception):
                    functools.reduce(getattr, below, package)
