"""Functions that travel by value, with cloudpickle: those of notebook cells, lambdas, closures.

Such a call names the module `BY_VALUE`, and its first blob is the function. Like `pickles.py`, this is
for the user's own processes only.

An executor's function is `operator.call`, and the real one is its first argument. A blob would cost such
calls a quarter of their rate, so they have the name `INVOKE` instead, which also states the Python version.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Sequence
from types import CodeType
from typing import Any, Final

from titan.project.edition import follows_contract
from titan.spec.call_buffers import Readable
from titan.spec.call_marks import INVOKE_PREFIX

SCRIPT_MODULE: Final = "__titan_main__"  # what a script that is run is called where it is imported
IMPORTING: Final = (
    "TITAN_IMPORTING"  # set while a function's module is imported: nothing is submitted
)
_PYTHON: Final = f"{sys.implementation.name} {sys.version_info.major}.{sys.version_info.minor}"
_PYTHON_CHARS_MAX: Final = 64
INVOKE: Final = INVOKE_PREFIX + _PYTHON
_other_caller = ""


class OtherPython(Exception):
    """The bytecode is of another version of Python, and could crash this one."""

    def __str__(self) -> str:
        return (
            f"it needs code that was pickled by {self.args[0]}, and this is {_PYTHON}. Run your "
            f"program with Python {_PYTHON.partition(' ')[2]}. Or import its function and classes "
            "from a module, and use no lambda, initializer or serializer='cloudpickle'"
        )


def dump_function(function: Callable[..., Any], *, setup: Callable[[], Any] | None = None) -> bytes:
    """The function with the present values of the variables that it uses. Raises `CannotTravel`.

    With `setup`, it is the pair of both, which share their globals.
    """
    from titan.calls.pickles import Pickled, serialize
    from titan.spec.call_values import CannotTravel

    code = function if setup is None else (function, setup)
    try:
        made = Pickled(code, function.__qualname__, with_code=True, prefix=f"{_PYTHON}\n".encode())
    except CannotTravel:
        for name, value in variables_of(function).items():  # to name the one that is at fault
            serialize(value, f"{function.__qualname__} uses the variable {name!r}", with_code=True)
        raise
    if made.contents.arrays:
        made.contents.warn_of_copies([("", code)], name=function.__qualname__)
    return bytes(made.data)


def unsendable_variable(function: Any) -> str:
    """The first variable of the function that cannot be pickled; "" if there is none."""
    from titan.calls.pickles import serialize
    from titan.spec.call_values import CannotTravel

    for name, value in variables_of(function).items():
        try:
            serialize(value, name, with_code=True)
        except CannotTravel:
            return name
    return ""


def load_function(data: Readable) -> Any:
    """What `dump_function` made. Raises `OtherPython`, and whatever importing its modules raises."""
    from titan.calls.pickles import loads

    python = bytes(data[:_PYTHON_CHARS_MAX]).partition(b"\n")[0].decode()
    if python not in (_PYTHON, _other_caller):  # For the latter, `loads` refuses any code.
        raise OtherPython(python)
    return loads(memoryview(data)[len(python) + 1 :])


@functools.lru_cache(maxsize=256)
def load_fixed(data: bytes) -> Any:
    """`load_function` for one that keeps nothing between calls."""
    return load_function(data)


def caller_of(name: str, *, blobs: Sequence[str]) -> str:
    """Return the Python that has pickled a call of `BY_VALUE`, given its name and its blobs' paths."""
    if name.startswith(INVOKE_PREFIX) or not blobs:
        return name.removeprefix(INVOKE_PREFIX)
    with open(blobs[0], "rb", buffering=0) as file:
        return file.read(_PYTHON_CHARS_MAX).partition(b"\n")[0].decode(errors="replace")


def note_caller(python: str) -> None:
    """Begin a call of this Python, or with "" one without pickled code."""
    global _other_caller
    _other_caller = "" if python == _PYTHON else python


def other_caller() -> str:
    """Return the Python of the running call's caller if it is not this one. Then no code may travel."""
    return _other_caller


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


def further_globals(code: CodeType) -> tuple[str, ...]:
    """Return the globals that must travel with the code, although cloudpickle overlooks them."""
    return _further_globals(code, infers=not follows_contract())


@functools.lru_cache(maxsize=1024)
def _further_globals(code: CodeType, *, infers: bool) -> tuple[str, ...]:
    import inspect

    if infers:
        from titan.compat.calls import lookups

        return lookups.looked_up_by(code).names
    names = () if code.co_flags & inspect.CO_OPTIMIZED else _read_by_class(code)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names += _further_globals(constant, infers=False)
    return names


def _read_by_class(body: CodeType) -> tuple[str, ...]:
    """The names that it reads before it has assigned them."""
    import dis

    names, own = [], {"__name__", "__annotations__"}
    for one in dis.get_instructions(body):
        if one.opname == "STORE_NAME":
            own.add(one.argval)
        elif one.opname in ("LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS") and one.argval not in own:
            names.append(one.argval)
    return tuple(names)


def variables_of(function: Callable[..., Any]) -> dict[str, Any]:
    """The global and enclosing variables that a function uses, also in functions inside of it."""
    import contextlib
    import types

    if not isinstance(function, types.FunctionType):
        return {}
    found: dict[str, Any] = {}
    codes, known = [function.__code__], function.__globals__
    while codes:
        code = codes.pop()
        found |= {name: known[name] for name in code.co_names if name in known}
        codes += [one for one in code.co_consts if isinstance(one, types.CodeType)]
    found |= {name: known[name] for name in further_globals(function.__code__) if name in known}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # not assigned yet
            found[name] = cell.cell_contents
    return found
