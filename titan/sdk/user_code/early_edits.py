"""Finds a module that was edited between its import and the first submission."""

from __future__ import annotations

import contextlib
import functools
import os
import sys
import time
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType, FunctionType, ModuleType

from titan.sdk.user_code.loaded_code import functions_of


def differs_from_import(module: ModuleType, path: str, source: bytes) -> bool:
    """Return whether the module has a function that this source defines differently."""
    scope = vars(module)
    if type(scope.get("__loader__")) is not SourceFileLoader:  # others may rewrite the code
        return False
    if Path(path).stat().st_mtime < started_s():
        return False
    try:
        codes = [compile(source, path, "exec", dont_inherit=True)]
    except (SyntaxError, ValueError):
        return True
    for code in codes:
        codes += [one for one in code.co_consts if isinstance(one, CodeType)]
    functions = (one for value in list(scope.values()) for one in functions_of(value))
    # A reload leaves the functions that the source no longer has.
    names = {one.co_qualname for one in codes}
    return any(_is_from(one, path, names) and one.__code__ not in codes for one in functions)


def _is_from(function: FunctionType, path: str, names: set[str]) -> bool:
    return function.__code__.co_filename == path and function.__code__.co_qualname in names


@functools.cache
def started_s() -> float:
    """Return when this process started; 0 if unknown."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            ticks = int(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[19])
            age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")
            return time.time() - age_s
    return 0.0
