"""Reads and pickles the annotations of users' code, which Python 3.14 evaluates on first use.

An annotation may name a later class, or something that only type checkers import. It then counts as its
text, as it does under `from __future__ import annotations`.
"""

from __future__ import annotations

import functools
import inspect
import io
import sys
import typing
from collections.abc import Callable
from types import FunctionType
from typing import Any, Final

CLASS_ATTRIBUTES: Final = ("__annotations__", "__annotations_cache__", "__annotate_func__")

if sys.version_info >= (3, 14):
    from annotationlib import Format


def read_signature(
    function: Callable[..., Any], *, follow_wrapped: bool = True
) -> inspect.Signature:
    """Return what `inspect.signature` does, even if an annotation cannot be evaluated."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):
        options["annotation_format"] = Format.FORWARDREF
    return inspect.signature(function, follow_wrapped=follow_wrapped, **options)


def read_annotations(owner: Any) -> dict[str, Any]:
    """Return the own annotations of a class or callable, as text where they cannot be evaluated."""
    if sys.version_info >= (3, 14):
        try:
            return inspect.get_annotations(owner)
        except Exception:  # The user's expressions may raise anything.
            texts = inspect.get_annotations(owner, format=Format.STRING)
            hints = inspect.get_annotations(owner, format=Format.FORWARDREF)
            return texts | {name: hint for name, hint in hints.items() if _is_resolved(hint)}
    return inspect.get_annotations(owner)


def evaluate_aliases(hint: Any) -> Any:
    """Evaluate the `type` statements that the hint names, and return it. Raises what they raise."""
    if sys.version_info >= (3, 12):
        seen, parts = set(), [hint]
        while parts:
            part = parts.pop()
            parts += typing.get_args(part)
            alias = typing.get_origin(part) or part
            if isinstance(alias, typing.TypeAliasType) and alias not in seen:
                seen.add(alias)
                parts.append(alias.__value__)
    return hint


def _is_resolved(hint: Any) -> bool:
    parts = hint if type(hint) is list else typing.get_args(hint)
    return type(hint) is not typing.ForwardRef and all(map(_is_resolved, parts))


@functools.cache
def cloud_pickler() -> Any:
    """Return cloudpickle's pickler class, or a subclass for a Python with lazy annotations."""
    import cloudpickle

    class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
        def reducer_override(self, value: Any) -> Any:
            if type(value) is typing.ForwardRef:  # It holds all globals of its module.
                options: dict[str, Any] = {
                    "module": value.__forward_module__,
                    "is_class": value.__forward_is_class__,
                }
                return functools.partial(typing.ForwardRef, **options), (value.__forward_arg__,)
            match reduced := super().reducer_override(value):
                case (_, _, (dict() as attributes, _), *_) if isinstance(value, type):
                    # cloudpickle keeps them only if something has evaluated them before.
                    attributes.pop("__annotations_cache__", None)
                    if "__annotations__" not in attributes and (hints := read_annotations(value)):
                        attributes["__annotations_cache__"] = hints
            return reduced

        def _dynamic_function_reduce(self, function: FunctionType) -> Any:
            return super()._dynamic_function_reduce(_evaluated_copy(function))

    return Pickler if sys.version_info >= (3, 14) else cloudpickle.Pickler


def _evaluated_copy(function: FunctionType) -> FunctionType:
    """Copy the function, because its own annotations must stay lazy."""
    copy = FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
    for name in ("name", "qualname", "module", "doc", "defaults", "kwdefaults", "dict"):
        setattr(copy, f"__{name}__", getattr(function, f"__{name}__"))
    copy.__annotations__ = read_annotations(function)
    return copy


def cloud_dumps(value: Any) -> bytes:
    cloud_pickler()(file := io.BytesIO()).dump(value)
    return file.getvalue()
