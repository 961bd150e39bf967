"""The environment variables that a cached call depends on.

A call has its worker's variables. If its code reads one that the caller has set, the result must be that
for the caller's value. So the value is part of the key, and the call fails on a worker that has another.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping
from types import FunctionType
from typing import Any, Final
from weakref import WeakKeyDictionary

from titan.compat.calls import sources
from titan.compat.calls.imported_script import SECRET
from titan.compat.calls.read_variables import variables_read
from titan.errors import UserError
from titan.sdk.fingerprint import of_content
from titan.sdk.futures import variables as released

_OF_A_SLOT: Final = ("HOSTNAME", "CUDA_VISIBLE_DEVICES", "OMP_NUM_THREADS")

Digests = Mapping[str, bytes]
_read: Final[WeakKeyDictionary[FunctionType, tuple[object, list[str]]]] = WeakKeyDictionary()


def expected_by(function: Any, options: Mapping[str, Any]) -> Digests:
    """Without those that the task's options give it."""
    if type(function := sources.plain(function)) is not FunctionType:
        return {}
    given = (*(options.get("env") or ()), *(options.get("secrets") or ()))
    progress = len(sys.modules), len(sources.cells_so_far())
    if (known := _read.get(function)) is None or known[0] != progress:
        known = _read[function] = progress, _read_by(function)
    names = known[1]
    return {
        one: of_content(os.environ[one]) for one in names if one in os.environ and one not in given
    }


def _read_by(function: FunctionType) -> list[str]:
    """A script's globals travel as values, so its top level does not count."""
    reads, modules = sources.reach(function)
    imported = sources.imported_by(one for one in modules if one.__name__ != "__main__")
    found: set[str] = set()
    for module, tree in sources.programs(sys.modules[one] for one in imported).items():
        if module in modules or module.__name__ in imported:
            found.update(variables_read(tree, is_imported=module.__name__ in imported, reads=reads))
    return sorted(one for one in found if not SECRET.search(one) and one not in _OF_A_SLOT)


class WithVariables:
    """Pickles as the function, on a worker that has these variables."""

    def __init__(self, code: Callable[..., Any], expected: Digests) -> None:
        self.__wrapped__, self._expected = code, expected
        self.__module__ = code.__module__

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Calls the function."""
        return self.__wrapped__(*args, **kwargs)

    def __reduce__(self) -> Any:
        return checked, (self.__wrapped__, self._expected)


def checked(function: Callable[..., Any], expected: Digests) -> Callable[..., Any]:
    """Runs on a worker."""
    for name, content in expected.items():
        if of_content(os.environ.get(name)) != content:
            raise UserError(
                f"this cached call reads ${name}, which has another value here than for its caller",
                hint=f"give the task env={{{name!r}: …}}, or unset it in the caller to use the worker's",
            )
    return function


# Cache keys, stored calls and older workers know these by their released module.
WithVariables.__module__ = checked.__module__ = released.__name__
