"""Pickles a function once, if that is certain to give what pickling it for each call would.

Pickling a script's function takes half the time of a `submit`. It can be skipped while the function reads
the same constants, modules and importable names.
"""

from __future__ import annotations

import operator
from collections.abc import Callable
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, Final

from titan.calls.pickled_function import PickledFunction
from titan.calls.variables import variables_of
from titan.common.lazy_annotations import read_annotations
from titan.sdk.fingerprint import is_importable
from titan.sdk.task.context import task_attempt

_CONSTANT: Final = (type(None), bool, int, float, complex, str, bytes)
_BYTES_MAX: Final = 8192  # each call carries it


def unpickled(sent: Callable[..., Any]) -> Callable[..., Any]:
    """The function that `FixedCode.now` stands for."""
    return sent.__wrapped__ if isinstance(sent, PickledFunction) else sent


class FixedCode:
    """Gives what to send for a function."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        # In a task, a call is named after its function's content, which a pickle's bytes do not keep.
        self._is_plain = type(function) is FunctionType and not task_attempt()
        self._known: tuple[list[Any], Callable[..., Any]] | None = None

    def now(self) -> Callable[..., Any]:
        """The function itself, or its pickle."""
        function: Any = self._function
        if not self._is_plain or vars(function):
            return self._function
        keywords = function.__kwdefaults__ or {}
        used = [
            *variables_of(function).values(),
            *(function.__defaults__ or ()),
            *keywords.values(),
        ]
        state, known = [function.__code__, *used], self._known
        if (
            known is None
            or len(known[0]) != len(state)
            or any(map(operator.is_not, known[0], state))
        ):
            is_fixed = all(map(_is_constant, used)) and all(
                map(_is_named, read_annotations(function).values())
            )
            pickled = PickledFunction(function) if is_fixed else None
            sent = pickled if pickled and len(pickled.data) <= _BYTES_MAX else function
            known = self._known = (state, sent)
        return known[1]


def _is_named(annotation: object) -> bool:
    return "__main__" not in repr(annotation)


def _is_constant(value: Any) -> bool:
    if type(value) is tuple:
        return all(map(_is_constant, value))
    if type(value) is BuiltinFunctionType:  # not a method, such as that of a random generator
        return isinstance(value.__self__, ModuleType | None)
    if type(value) is ModuleType:  # a package's pickle also lists its imported submodules
        return value.__name__ != "__main__" and not hasattr(value, "__path__")
    return type(value) in _CONSTANT or (is_importable(value) and value.__module__ != "__main__")
