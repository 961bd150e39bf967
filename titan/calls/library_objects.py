"""Objects of libraries that a function which travels by value must not take a copy of.

After `from random import random`, a copy of the function would bring the generator's state, and every call
would draw the same number. Such objects travel by name, as their modules do.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import sys
from types import FunctionType, ModuleType
from typing import Any, Final, Generic, cast

from titan.calls import libraries, markers
from titan.calls.object_copies import Calling

# By the name of their class.
_OF_THE_PROCESS: Final = {
    "Random": [("random", "_inst"), ("faker.generator", "random"), ("factory.random", "randgen")],
    "RandomState": [("numpy.random.mtrand", "_rand")],
    "MPContext": [("mpmath", "mp")],
    "DefaultContext": [("multiprocessing.context", "_default_context")],  # `Pool` is its method
    "_Environ": [("os", "environ")],
}
_CACHED: Final[type] = type(functools.cache(id))
_OF_GENERIC: Final = getattr(vars(Generic)["__class_getitem__"], "__func__", object())
_DISPATCHER: Final = cast("Any", functools.singledispatch(id)).__code__


class _Module:
    def __init__(self, name: str) -> None:
        self._name = name

    def __reduce__(self) -> Any:
        return importlib.import_module, (self._name,)


def by_name(value: Any) -> Any:
    """What `__reduce__` would return for such an object; None for any other. Raises `TypeError` for one
    that can travel in neither way."""
    kind = type(value)
    if markers.is_bare(value) and (marker := _of_marker(value)):
        return marker
    if kind.__name__ == "sentinel" and kind.__module__ == "builtins":
        return markers.reduced_sentinel(value)
    if is_graph_with_memory(value):
        raise TypeError(
            "each call would get its own copy of the graph's memory; compile it inside the function"
        )
    if (places := _OF_THE_PROCESS.get(kind.__name__)) is not None:
        own = (one for one in places if getattr(sys.modules.get(one[0]), one[1], None) is value)
        return next(((getattr, (_Module(module), name)) for module, name in own), None)
    if kind is FunctionType or issubclass(kind, type):
        _import_home(value)
    if issubclass(kind, type):
        return _renamed_class(value)
    if kind is FunctionType:  # one that a factory has made, as `mpmath.sqrt`
        is_made = "<locals>" in value.__qualname__ and libraries.is_in_package(
            value.__code__.co_filename
        )
        return _attribute(str(value.__module__).partition(".")[0], value) if is_made else None
    if kind.__module__ in sys.stdlib_module_names and getattr(value, "__dict__", None) == {}:
        return _attribute(kind.__module__, value)  # a marker, as `dataclasses.MISSING`
    is_copied = callable(value) and cast("Any", kind).__reduce__ is object.__reduce__
    if is_copied:  # as `mpmath.pi`
        package = str(kind.__module__).partition(".")[0]
        is_installed = libraries.is_installed(package)
        return _attribute(package, value) if is_installed and package != "titan" else None
    return None


def _of_marker(value: object) -> Any:
    if place := name_of_marker(value):
        return getattr, (_Module(place[0]), place[1])
    if place := markers.in_module(value):
        return markers.reduced_in(place[0], value)
    is_users = type(value) is object or type(value).__module__ not in sys.stdlib_module_names
    token = markers.in_script(value) if is_users else None
    return token and markers.reduced(value, token)


def is_graph_with_memory(value: object) -> bool:
    """Whether it is a compiled graph of LangGraph that keeps threads or a store in its process."""
    if type(value).__name__ != "CompiledStateGraph":
        return False
    parts = (getattr(value, one, None) for one in ("checkpointer", "store"))
    return any("Memory" in type(one).__name__ for one in parts)


def name_of_marker(value: object) -> tuple[str, str] | None:
    """The module and name of a library's `MISSING = object()`, which it compares by identity."""
    place = _markers(len(sys.modules)).get(id(value))
    return place if place and getattr(sys.modules.get(place[0]), place[1], None) is value else None


@functools.lru_cache(maxsize=1)
def _markers(_module_count: int) -> dict[int, tuple[str, str]]:
    """By `id`. A module precedes those that import from it."""
    found: dict[int, tuple[str, str]] = {}
    for module, loaded in sys.modules.copy().items():
        scope = vars(loaded).copy() if type(loaded) is ModuleType else {}
        is_installed = libraries.is_in_package(scope.get("__file__"))
        is_library = is_installed or module.partition(".")[0] in sys.stdlib_module_names
        if is_library and scope.get("__name__") == module != "__main__":
            for name, one in scope.items():
                if type(one) is object and (module, name) != ("builtins", "_"):
                    found.setdefault(id(one), (module, name))
    return found


def _import_home(value: Any) -> None:
    """As pickle does. cloudpickle copies what names a module that is not loaded, as `numpy.recarray`."""
    home = getattr(value, "__module__", None)
    if isinstance(home, str) and home not in sys.modules and home.partition(".")[0] in sys.modules:
        with contextlib.suppress(ImportError):
            importlib.import_module(home)


def _renamed_class(kind: type) -> Any:
    """A class of a library that its module has under another name, as a named tuple may be."""
    module = sys.modules.get(getattr(kind, "__module__", ""))
    if getattr(module, kind.__qualname__, None) is kind:
        return None
    is_installed = libraries.is_in_package(getattr(module, "__file__", ""))
    return _attribute(kind.__module__, kind) if is_installed else None


def _attribute(module: str, value: object) -> Any:
    if module in ("__main__", "builtins"):
        return None
    for name, one in getattr(sys.modules.get(module), "__dict__", {}).copy().items():
        if one is value:
            return getattr, (_Module(module), name)
    return None


def of_dispatcher(value: Any) -> Any:
    """The same for a script's `singledispatch`, `lru_cache` or `cached_property`, without its cache."""
    if type(value) is _CACHED and value.__module__ == "__main__":
        cached = cast("Any", value)
        attributes = {name: one for name, one in vars(value).items() if name != "cache_parameters"}
        return _cached, (cached.__wrapped__, cached.cache_parameters()), attributes
    if value is _OF_GENERIC:  # a generic named tuple has it
        return getattr, (Calling(getattr, Generic, "__class_getitem__"), "__func__")
    if type(value) is functools.cached_property:  # in Python 3.11 it holds a lock
        return functools.cached_property, (value.func,), {"attrname": value.attrname}
    is_one = type(value) is FunctionType and value.__code__ is _DISPATCHER
    if not is_one or value.__module__ != "__main__":
        return None
    registry = dict(vars(value)["registry"])
    return functools.singledispatch, (registry[object],), registry, None, None, _register


def _cached(function: Any, parameters: dict[str, Any]) -> Any:
    return functools.lru_cache(**parameters)(function)


def _register(dispatcher: Any, registry: dict[type, Any]) -> None:
    for kind, function in registry.items():
        dispatcher.register(kind, function)
