"""The imports that a function's module has deferred with `lazy import`.

Until its first use, such a global holds a placeholder. The user's own modules are imported here, because
their code travels. For an installed package, or one that is missing here, the worker gets a placeholder.
"""

from __future__ import annotations

import contextlib
import functools
import gc
import sys
import types
from collections.abc import Collection
from typing import Any, Final

from titan.calls.libraries import is_installed

PLACEHOLDER: Final = getattr(types, "LazyImportType", None)  # from Python 3.15


def resolve(scope: dict[str, Any], *, names: Collection[str]) -> dict[str, Any]:
    """Return what the names stand for in these globals. A placeholder stays if its import fails."""
    found = {name: scope[name] for name in names if name in scope}
    for name, value in found.items():
        if type(value) is PLACEHOLDER:
            with contextlib.suppress(Exception):  # The code may use the name only for an attribute.
                found[name] = value.resolve()
                if not is_installed(_path_of(value).partition(".")[0]):
                    scope[name] = found[name]
    return found


def statement_of(placeholder: object) -> str:
    """Return the import that it stands for."""
    path = _path_of(placeholder)
    # Only `import a.b` holds its whole path. `from a import b` and `import a.b as c` hold two parts.
    return f"import {path}" if path in gc.get_referents(placeholder) else _from_import(path)


def reduced(placeholder: object) -> Any:
    """Return its pickle. The package's other pending submodules load when they are used, as here."""
    package = _path_of(placeholder).partition(".")[0]
    pending = sorted(getattr(sys, "lazy_modules", ()))
    below = [_from_import(one) for one in pending if one.startswith(f"{package}.")]
    return deferred, (*below, statement_of(placeholder))


def deferred(*statements: str) -> object:
    """Declare the imports as lazy, and return what the last one binds. Pickles name this function."""
    for statement in statements:
        scope: dict[str, object] = {}
        exec(f"lazy {statement}", scope)  # noqa: S102 - nothing else makes a placeholder
    return next(one for name, one in scope.items() if name != "__builtins__")


def _from_import(path: str) -> str:
    module, _, name = path.rpartition(".")
    return f"from {module} import {name}"


def _path_of(placeholder: object) -> str:
    """A placeholder has no attribute for it."""
    return repr(placeholder).split("'")[1]


def resolve_submodules(scope: dict[str, Any], *, names: Collection[str]) -> None:
    """Import `email.utils` if the names hold `email` and `utils`. cloudpickle sends only loaded ones."""
    packages = {one.__name__: one for one in map(scope.get, names) if type(one) is types.ModuleType}
    for pending in list(getattr(sys, "lazy_modules", ())) if packages else ():
        for name, package in packages.items():
            below = pending.removeprefix(f"{name}.").split(".")
            if pending.startswith(f"{name}.") and all(one in names for one in below):
                with contextlib.suppress(Exception):
                    functools.reduce(getattr, below, package)
