"""Pickles the type variables, new types and type aliases that a worker cannot import.

Their own pickle is only a name. The pickles made here name no function of Titan, so any release reads them.
"""

from __future__ import annotations

import contextlib
import functools
import operator
import sys
import typing
from typing import Any, Final

from titan.calls.object_copies import Calling

_KINDS: Final = ("TypeVar", "ParamSpec", "TypeVarTuple", "NewType", "TypeAliasType")
_STARS: Final = {"TypeVarTuple": "*", "ParamSpec": "**"}
_UNDEFINED: Final = object()


def reduced(value: Any) -> Any:
    """Return what `__reduce__` would return for such an object, and None for any other."""
    kind: Any = type(value)
    if kind.__name__ not in _KINDS or kind.__module__ not in ("typing", "typing_extensions"):
        return None
    home = sys.modules.get(value.__module__)
    if value.__module__ != "__main__" and getattr(home, value.__name__, None) is value:
        return None
    attributes = dict(getattr(value, "__dict__", {}))
    if "__name__" in attributes and kind is not typing.TypeVar:  # the class is written in Python
        return object.__new__, (kind,), attributes
    if kind.__name__ == "TypeAliasType":
        return _of_alias(value)
    if sys.version_info >= (3, 12) and value.__module__ == "typing":  # as in `def first[T]`
        parts: dict[str, Any] = {}
        source = f"def holder[{_declaration(value, parts)}](): pass"
        make, given, *state = _from_source(source, "holder.__type_params__[0]", parts)
    else:
        # From Python 3.12 on they have no `__dict__`, so even an empty state cannot be set.
        make, given, state = _constructor(value), (), [attributes or None]
    if kind is not typing.TypeVar:
        return make, given, *state
    from cloudpickle import cloudpickle

    # Generic classes that a process knows already must get the same variable again.
    known = cloudpickle._get_or_create_tracker_id(value)
    return cloudpickle._lookup_class_or_track, (known, Calling(make, *given)), *state


def _constructor(variable: Any) -> Any:
    kind: Any = type(variable)
    options = {}
    if kind is not typing.TypeVarTuple:
        names = ["bound", "covariant", "contravariant"]
        names += ["infer_variance"] if sys.version_info >= (3, 12) else []
        options = {name: getattr(variable, f"__{name}__") for name in names}
    if sys.version_info >= (3, 13) and variable.has_default():
        options["default"] = variable.__default__
    constraints = getattr(variable, "__constraints__", ())
    return functools.partial(kind, variable.__name__, *constraints, **options)


def _of_alias(alias: Any) -> Any:
    target = _evaluated(alias, "__value__")
    if target is not _UNDEFINED and not _is_recursive(alias):
        kind: Any = type(alias)
        make = functools.partial(kind, type_params=alias.__type_params__)
        return make, (alias.__name__, target)
    parts = {"_value": target}
    declared = ", ".join(_declaration(variable, parts) for variable in alias.__type_params__)
    # The statement makes new variables, which must replace those in the target.
    used = ", ".join(
        "*" * isinstance(variable, typing.TypeVarTuple) + variable.__name__
        for variable in (getattr(target, "__parameters__", ()) if declared else ())
    )
    source = f"type {alias.__name__}{declared and f'[{declared}]'} = _value{used and f'[{used}]'}"
    return _from_source(source, alias.__name__, parts)


def _is_recursive(alias: Any) -> bool:
    left, seen = [alias.__value__], set()
    while left:
        if (part := left.pop()) is alias:
            return True
        if type(part) is list:  # the parameters of a `Callable`
            left += part
        elif type(part) is type(alias) and part not in seen:
            seen.add(part)
            left.append(_evaluated(part, "__value__"))
        elif arguments := typing.get_args(part):
            left += (typing.get_origin(part), *arguments)
    return False


def _declaration(variable: Any, parts: dict[str, Any]) -> str:
    """Return the source of a type parameter, and add the values that it names to `parts`."""

    def named(value: Any) -> str:
        parts[name := f"_part{len(parts)}"] = value
        return name

    text = f"{_STARS.get(type(variable).__name__, '')}{variable.__name__}"
    if type(variable) is typing.TypeVar:
        if constraints := _evaluated(variable, "__constraints__"):
            listed = [_UNDEFINED] * 2 if constraints is _UNDEFINED else constraints
            text += f": ({', '.join(map(named, listed))})"
        elif (bound := _evaluated(variable, "__bound__")) is not None:
            text += f": {named(bound)}"
    if sys.version_info >= (3, 13) and variable.has_default():
        text += f" = {named(_evaluated(variable, '__default__'))}"
    return text


def _evaluated(owner: Any, attribute: str) -> Any:
    """A lazy value may name something that only type checkers import."""
    with contextlib.suppress(NameError):
        return getattr(owner, attribute)
    return _UNDEFINED


def _from_source(statement: str, result: str, parts: dict[str, Any]) -> tuple[Any, ...]:
    """Only the syntax of PEP 695 makes lazy values, which may refer to the object that holds them.

    So the statement runs first, and its globals follow as the object's state.
    """
    scope = {"__name__": "__main__"}
    defined = {name: value for name, value in parts.items() if value is not _UNDEFINED}
    expression = f"exec({statement!r}, globals()) or {result}"
    return eval, (expression, scope), Calling(dict.update, scope, defined), None, None, operator.is_
