"""The options of a step: `key`, which identifies it instead of its arguments, `files` and `undoes`."""

from __future__ import annotations

import enum
import functools
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

from titan.common.lazy_annotations import read_signature


class _Missing(enum.Enum):
    KEY = enum.auto()  # a member stays the same object when a script's globals are pickled


NO_KEY: Final = _Missing.KEY


class Keyed:
    """A step's function with its options. Calling it calls the function."""

    on_replay: Callable[[Any], Awaitable[None]] | None = None
    is_interchangeable = False  # an adapter's step that may take the record of any equal one

    def __init__(
        self,
        work: Callable[..., Any],
        key: object,
        *,
        files: tuple[str, ...] = (),
        undoes: tuple[str, ...] | None = None,
    ) -> None:
        self.work = work
        self.key = key
        self.files = files
        self.undoes = undoes

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        """Calls the function."""
        return self.work(*args, **kwargs)


def split_key(
    work: Callable[..., Any], kwargs: Mapping[str, Any]
) -> tuple[Callable[..., Any], dict[str, Any]]:
    """Moves `key` from the arguments to the function, unless that accepts it, as `sorted` does."""
    rest = dict(kwargs)
    if "key" in rest and not isinstance(work, Keyed) and not _accepts_key(work):
        return Keyed(work, rest.pop("key")), rest
    return work, rest


def _accepts_key(work: Callable[..., Any]) -> bool:
    """A decorator's wrapper counts, since it may take arguments that its function does not."""
    try:
        parameters = read_signature(work, follow_wrapped=False).parameters.values()
    except (TypeError, ValueError):  # built-in functions such as `max`
        return True
    return any(
        one.kind is one.VAR_KEYWORD or (one.name == "key" and one.kind is not one.POSITIONAL_ONLY)
        for one in parameters
    )


def unwrapped(work: Callable[..., Any]) -> Callable[..., Any]:
    """The function behind keys and partials."""
    while isinstance(work, Keyed | functools.partial):
        work = work.work if isinstance(work, Keyed) else work.func
    return work


def all_arguments(
    work: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
) -> tuple[Sequence[Any], Mapping[str, Any]]:
    """What the function behind keys and partials receives. Previews mask arguments by their position."""
    if isinstance(work, Keyed):
        return all_arguments(work.work, args, kwargs)
    if isinstance(work, functools.partial):
        return all_arguments(work.func, (*work.args, *args), {**work.keywords, **kwargs})
    return args, kwargs
