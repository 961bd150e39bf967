"""Unions of structs from their classes: what is defined once can then be read."""

from __future__ import annotations

from collections.abc import Iterable
from types import ModuleType
from typing import TypeVar

import msgspec

_Base = TypeVar("_Base", bound=msgspec.Struct)


def kinds_in(modules: Iterable[ModuleType], base: type[_Base]) -> tuple[type[_Base], ...]:
    """The kinds of `base` that these modules define, without those that others are derived from."""
    return tuple(
        kind
        for module in modules
        for kind in vars(module).values()
        if isinstance(kind, type) and issubclass(kind, base) and kind.__module__ == module.__name__
        if not kind.__subclasses__()
    )
