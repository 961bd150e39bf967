"""The code outside the project that a cached call uses, as far as its caller can tell."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import sys
from collections.abc import Iterable
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final
from weakref import WeakKeyDictionary

from titan.calls.variables import variables_of
from titan.project.edition import follows_contract
from titan.sdk.user_code.loaded_code import SCRIPTS, functions_of, own_file, plain
from titan.sdk.user_code.projects import is_users_module

_known: Final[WeakKeyDictionary[FunctionType, tuple[int, dict[str, bytes]]]] = WeakKeyDictionary()


def libraries_of(function: Any) -> dict[str, bytes]:
    """By module: the content of the user's own, such as an editable install, or a library's version."""
    if type(function := plain(function)) is not FunctionType:
        return {}
    if (known := _known.get(function)) is None or known[0] != len(sys.modules):
        found = dict(sorted(_used_by(function).items()))
        known = _known[function] = len(sys.modules), found
    return known[1]


def _used_by(function: FunctionType) -> dict[str, bytes]:
    modules: Iterable[str]
    if follows_contract():
        modules, values = filter(is_users_module, sys.modules.copy()), _referred_to(function)
    else:
        from titan.compat.calls import entry

        modules, values = entry.reached_code(function)
    found, roots = {}, _project_folders(function)
    for name in modules:
        file = own_file(sys.modules[name])
        if file is not None and not any(map(file.resolve().is_relative_to, roots)):
            found[name] = _content(file)
    for package in {_module_of(value).partition(".")[0] for value in values}:
        is_other = package in ("titan", *sys.stdlib_module_names) or is_users_module(package)
        scope = {} if is_other else getattr(sys.modules.get(package), "__dict__", {})
        if type(version := scope.get("__version__")) is str:
            found[package] = version.encode(errors="replace")
    return found


def _referred_to(function: FunctionType) -> list[object]:
    """Return what a script's function names, and all globals of the user's modules behind that."""
    values: list[object] = [function]
    seen: set[object] = set()
    for value in values:
        functions = functions_of(value) if id(value) not in seen else []
        seen.add(id(value))
        for code in (value, *functions):
            name = _module_of(code)
            if name in SCRIPTS and type(code) is FunctionType and code not in seen:
                seen.add(code)
                values += variables_of(code).values()
            elif name not in (*SCRIPTS, "") and name not in seen:
                seen.add(name)
                values += vars(sys.modules[name]).copy().values() if is_users_module(name) else ()
    return values


def _module_of(value: Any) -> str:
    if type(value) is ModuleType:
        return value.__name__
    return str(value.__module__) if issubclass(type(value), FunctionType | type) else ""


def _project_folders(function: FunctionType) -> list[Path]:
    """Those that are uploaded, and so count anyway."""
    files = (own_file(sys.modules.get(one)) for one in ("__main__", function.__module__))
    folders = [Path.cwd(), *(one.resolve().parent for one in files if one is not None)]
    above = (it for one in folders for it in one.parents if (it / "pyproject.toml").is_file())
    return [*folders, *above]


@functools.lru_cache(maxsize=4096)
def _content(file: Path) -> bytes:
    """As first seen: the processes of this program's calls keep what they have imported."""
    with contextlib.suppress(OSError):
        return hashlib.sha256(file.read_bytes()).digest()
    return b""
