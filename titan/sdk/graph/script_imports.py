"""The imports of a script that a worker would not repeat for a function that is sent by value."""

from __future__ import annotations

import ast
import contextlib
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final

from titan.calls import libraries

# Scripts often import these without using them.
_NO_PLUGINS: Final = frozenset((
    "dask", "joblib", "matplotlib", "numpy", "pandas", "pytest", "requests", "scipy", "sklearn",
    "titan", "torch", "tqdm", "yaml",
))  # fmt: skip


def found_elsewhere(scope: Mapping[str, Any], reads: set[str]) -> Iterator[str]:
    """The modules that a call uses, and whose names do not lead to their files."""
    values = [scope[one] for one in reads & scope.keys()]
    names = reads | {one.__name__ for one in values if type(one) is ModuleType}
    names |= {str(one.__module__) for one in values if type(one) in (FunctionType, type)}
    for name in sorted({one.partition(".")[0] for one in names} - sys.stdlib_module_names):
        file = getattr(sys.modules.get(name), "__dict__", {}).get("__file__") or ""
        is_own = file and not name.startswith("__") and not libraries.is_in_package(file)
        if is_own and not _leads_to(name, file):
            yield name


def _leads_to(name: str, file: str) -> bool:
    with contextlib.suppress(Exception):  # no finder knows it, or it is in an archive
        spec = next(filter(None, (one.find_spec(name, None) for one in sys.meta_path)))
        return Path(file).samefile(spec.origin or "")
    return False


def for_their_effect(tree: ast.Module) -> Iterator[str]:
    """The libraries that it imports and never names, as it would a plug-in."""
    used = {one.id for one in ast.walk(tree) if isinstance(one, ast.Name)} | _NO_PLUGINS
    for alias in (it for one in tree.body if isinstance(one, ast.Import) for it in one.names):
        package = alias.name.partition(".")[0]
        if not alias.asname and package not in used and libraries.is_installed(package):
            yield alias.name
