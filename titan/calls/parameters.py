"""What a function's annotations say of its arguments and its result: read once, applied to each call."""

from __future__ import annotations

import contextlib
import inspect
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from titan.calls.arrival import Arrival
from titan.common.lazy_annotations import evaluate_aliases, read_annotations, read_signature
from titan.spec.call_annotations import Unknown
from titan.spec.call_buffers import Buffers, Readable, Serialized

_FIXED: Final = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_HARMLESS: Final = (
    frozenset(  # packages whose types run no code of the user's when they are applied
        ("builtins", "types", "typing", "collections", "numpy", "pandas", "polars", "pyarrow")
    )
)


class Parameters:
    """The annotated parameters of a function, called `name` in what is said to people."""

    def __init__(self, function: Callable[..., Any], name: str) -> None:
        self._name = name
        hints = {"self": _owner_of(function)} | hints_of(function)
        self._positional: list[tuple[str, Any]] = []
        self._named: dict[str, Any] = {}
        self._rest: Any = None  # of *args
        self._rest_name = "args"
        self._others: Any = None  # of **kwargs
        for one in read_signature(function).parameters.values():
            hint = hints.get(one.name)
            if one.kind in _FIXED:
                self._positional.append((one.name, hint))
            if one.kind is inspect.Parameter.VAR_POSITIONAL:
                self._rest_name, self._rest = one.name, hint
            elif one.kind is inspect.Parameter.VAR_KEYWORD:
                self._others = hint
            else:
                self._named[one.name] = hint

    def apply(
        self,
        args: list[Any],
        kwargs: dict[str, Any],
        *,
        arrival: Arrival | None = None,
        classes: Sequence[Mapping[int | str, Any]] = (),
    ) -> None:
        """Give the values that `arrival` has restored, in place, the types that the annotations name.
        `classes`: trees of the classes that were sent, by the place of the argument. Raises `TypeError`."""
        arrival = arrival or Arrival()
        given: Any
        for given, places in ((args, range(len(args))), (kwargs, kwargs)):
            for place in places:
                name, hint = self._at(place)
                if hint is not None or classes:
                    trees = [one.get(place) for one in classes]
                    where = f"argument {name!r} of {self._name}"
                    given[place] = arrival.typed(given[place], hint, where=where, classes=trees)

    def _at(self, place: int | str) -> tuple[str, Any]:
        if isinstance(place, str):
            return place, self._named.get(place, self._others)
        if place < len(self._positional):
            return self._positional[place]
        return f"{self._rest_name}[{place - len(self._positional)}]", self._rest


def as_received(data: Serialized, hint: Any, decode: Callable[[Readable], Any]) -> Any:
    """What the receiver will decode. Its arrays are the sender's own, unless applying `hint` could run a
    constructor or validator that changes them."""
    if isinstance(data, Buffers) and data.preview is not None and _is_harmless(hint):
        return data.preview()
    return decode(bytes(data))


def _is_harmless(hint: Any) -> bool:
    module = getattr(typing.get_origin(hint) or hint, "__module__", "builtins")
    return module.partition(".")[0] in _HARMLESS and all(map(_is_harmless, typing.get_args(hint)))


def _owner_of(function: Callable[..., Any]) -> Any:
    """The class that a method is defined in."""
    names = function.__qualname__.split(".")[:-1]
    found: Any = getattr(function, "__globals__", {}).get(names[0]) if names else None
    for name in names[1:]:
        found = getattr(found, name, None)
    return found if isinstance(found, type) else None


def hints_of(function: Callable[..., Any]) -> dict[str, Any]:
    """The annotations as types; `Unknown` for each that names what is only there for type checkers."""
    with contextlib.suppress(Exception):  # expressions of the user's, which may raise anything
        if own := typing.get_type_hints(function):  # A `Method` has only those of what it wraps.
            return {name: evaluate_aliases(hint) for name, hint in own.items()}
    plain = inspect.unwrap(function)
    names = getattr(plain, "__globals__", {})
    hints: dict[str, Any] = {}
    for name, said in read_annotations(plain).items():
        alone = types.SimpleNamespace(__annotations__={name: said})
        try:
            hints[name] = evaluate_aliases(typing.get_type_hints(alone, names)[name])
        except Exception:
            hints[name] = Unknown
    return hints
