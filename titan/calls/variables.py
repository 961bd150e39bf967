"""Finds the variables that must travel with a function, and names the module of a script."""

from __future__ import annotations

import functools
from collections.abc import Callable
from types import CodeType
from typing import Any, Final

from titan.calls import lazy_imports

SCRIPT_MODULE: Final = "__titan_main__"  # what a script that is run is called where it is imported
IMPORTING: Final = (
    "TITAN_IMPORTING"  # set while a function's module is imported: nothing is submitted
)


def globals_named_by(code: CodeType) -> frozenset[str]:
    """Return the globals that the code and the functions inside it name, without attributes."""
    return _operands(code).union(further_globals(code))


@functools.lru_cache(maxsize=1024)
def _operands(code: CodeType) -> frozenset[str]:
    import dis

    kinds = ("_GLOBAL", "_NAME", "_GLOBALS")
    steps = (one for one in dis.get_instructions(code) if one.opname != "IMPORT_NAME")
    inner = (_operands(one) for one in code.co_consts if isinstance(one, CodeType))
    return frozenset(one.argval for one in steps if one.opname.endswith(kinds)).union(*inner)


@functools.lru_cache(maxsize=1024)
def further_globals(code: CodeType) -> tuple[str, ...]:
    """Return the globals that must travel with the code, although cloudpickle overlooks them."""
    import inspect

    names = () if code.co_flags & inspect.CO_OPTIMIZED else _read_by_class(code)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names += further_globals(constant)
    return names


def _read_by_class(body: CodeType) -> tuple[str, ...]:
    """Return the names that a class body reads before it assigns them."""
    import dis

    names, own = [], {"__name__", "__annotations__"}
    for one in dis.get_instructions(body):
        if one.opname == "STORE_NAME":
            own.add(one.argval)
        elif one.opname in ("LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS") and one.argval not in own:
            names.append(one.argval)
    return tuple(names)


@functools.lru_cache(maxsize=1024)
def names_in(code: CodeType) -> tuple[str, ...]:
    """Return the globals and attributes that the code and the functions inside it name.

    Stored digests depend on their order.
    """
    inner = [names_in(one) for one in code.co_consts if isinstance(one, CodeType)]
    return tuple(dict.fromkeys(sum(reversed(inner), code.co_names)))


def variables_of(function: Callable[..., Any]) -> dict[str, Any]:
    """Return the global and enclosing variables that a function uses, also in functions inside of it."""
    import contextlib
    import types

    if not isinstance(function, types.FunctionType):
        return {}
    found = lazy_imports.resolve(function.__globals__, names=names_in(function.__code__))
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # not assigned yet
            found[name] = cell.cell_contents
    return found


def without_task(found: Any) -> Any:
    """Return what `@task` has decorated, or else the value itself."""
    return found.__wrapped__ if hasattr(type(found), "setup_result") else found
