"""Subclasses of `str`, `dict`, `list` and the like: which are kept, and which act as their base.

A subclass is kept by its name if its objects hold nothing but their plain value. Making one runs no
constructor, and only a function's process imports a module for it: a client uses those that it has.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import sys
from types import FunctionType, MemberDescriptorType
from typing import Any, Final

from titan.calls.data_classes import is_named_data
from titan.calls.variables import SCRIPT_MODULE

BASES: Final[tuple[Any, ...]] = (str, int, float, bytes, dict, list, tuple)
SCRIPTS: Final = (SCRIPT_MODULE, "__main__")
_IMMUTABLE_TYPE: Final = 1 << 8  # the flag of classes written in C, which may hold anything
_STANDARD: Final = ("builtins", "collections", "datetime", "decimal", "pathlib", "uuid")
# The plain value is read through these.
_READERS: Final = frozenset(
    ("__iter__", "__len__", "keys", "values", "items", "__int__", "__float__", "__bytes__")
)
_HARMLESS: Final = frozenset(
    (
        *("__init__", "__new__", "__repr__", "__dir__", "__setattr__", "__delattr__", "copy"),
        *("__reduce__", "__reduce_ex__", "__getnewargs__", "__getstate__"),
    )
)


def name_to_keep(value: Any) -> str | None:
    """What `kept` needs to make the value again of its plain form; None if it cannot."""
    kind: Any = type(value)
    if _base_of(kind) is None or _has_attributes(value):
        return None
    return importable_name(kind)


def importable_name(kind: Any) -> str | None:
    """What `find` finds the class by; None if nothing does."""
    module = kind.__module__
    if module == "__main__":  # workers know a module that runs with `python -m` by its own name
        module = getattr(sys.modules[module].__spec__, "name", module)
    name = f"{module} {kind.__qualname__}"
    return name if _found(name) is kind else None


def find(name: str, *, imports: bool) -> Any:
    """What has this name here; None if nothing has."""
    module = name.partition(" ")[0]
    if imports and module not in sys.modules and module not in SCRIPTS:
        with contextlib.suppress(Exception):  # the sender's code, which need not be installed here
            importlib.import_module(module)
    return _found(name)


def kept(plain: Any, name: str, *, imports: bool) -> Any:
    """The plain value as an object of the named class, or as it is if there is no such class here."""
    kind = find(name, imports=imports)
    is_usable = isinstance(kind, type) and _base_of(kind) is type(plain)
    return filled(kind, plain) if is_usable else plain


def filled(kind: Any, plain: Any) -> Any:
    """An object of a class that can be kept."""
    base: Any = type(plain)
    if base not in (dict, list):
        return base.__new__(kind, plain)
    made = base.__new__(kind)
    base.__init__(made, plain)
    return made


def acts_as_base(value: Any) -> bool:
    """Whether its class only adds to a standard one, so that code which is given the plain value does
    the same or raises."""
    kind: type = type(value)
    return _only_adds(kind) and not _has_attributes(value)


def _has_attributes(value: Any) -> bool:
    attributes = getattr(value, "__dict__", None)
    return attributes is value or bool(attributes)


def _found(name: str) -> Any:
    module, _, qualname = name.partition(" ")
    main = getattr(getattr(sys.modules.get("__main__"), "__spec__", None), "name", None)
    names = SCRIPTS if module in SCRIPTS else ("__main__",) if module == main else (module,)
    found: Any = next((sys.modules[one] for one in names if one in sys.modules), None)
    for part in qualname.split("."):
        found = getattr(found, "__dict__", {}).get(part)  # `getattr` could import lazily
    return found


@functools.lru_cache(maxsize=1024)
def _base_of(kind: Any) -> Any:
    """The built-in base of a class that can be kept; None for other classes."""
    base = next((one for one in BASES if issubclass(kind, one)), None)
    if base is None or base is kind or is_named_data(kind):
        return None
    for one in kind.__mro__:
        if one is base or one is object:
            continue
        is_first = kind.__mro__.index(one) < kind.__mro__.index(base)
        has_slots = any(type(it) is MemberDescriptorType for it in vars(one).values())
        if has_slots or (one.__flags__ & _IMMUTABLE_TYPE and issubclass(one, base)):
            return None
        if is_first and not _READERS.isdisjoint(vars(one)):
            return None
    try:
        base.__new__(kind)
    except TypeError:
        return None
    return base


@functools.lru_cache(maxsize=1024)
def _only_adds(kind: Any) -> bool:
    base = next(one for one in kind.__mro__ if one.__module__ in _STANDARD)
    return base is not object and not any(
        type(it) is FunctionType and hasattr(base, name) and name not in _HARMLESS
        for one in kind.__mro__[: kind.__mro__.index(base)]
        for name, it in vars(one).items()
    )
