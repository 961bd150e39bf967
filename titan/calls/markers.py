"""The user's markers, such as `MISSING = object()`. Code compares them by identity, so no copy will do.

That of a module travels by name. A script has no name that workers can import, so each process keeps one
object for each of its markers, as cloudpickle does for classes. Any other unpickler makes a copy.
"""

from __future__ import annotations

import builtins
import copyreg
import functools
import importlib
import sys
from types import ModuleType
from typing import Any, Final

from titan.calls.libraries import is_in_package
from titan.calls.variables import SCRIPT_MODULE
from titan.common.lazy_annotations import CLASS_ATTRIBUTES

_OF_A_MARKER: Final = frozenset((
    "__module__", "__doc__", "__dict__", "__weakref__", "__slots__", "__slotnames__", "__qualname__",
    *CLASS_ATTRIBUTES, "__firstlineno__", "__static_attributes__", "__repr__", "__str__", "__bool__",
))  # fmt: skip
_reconstructor: Final = vars(copyreg)["_reconstructor"]
_SENTINEL: Final[Any] = getattr(builtins, "sentinel", None)  # from Python 3.15

Token = tuple[str, int]  # a global of the script, and how many other markers it has held before
_of_script: Final[dict[Token, object]] = {}


def is_bare(value: object) -> bool:
    """Whether it has nothing but its class and its identity."""
    return can_be_bare(type(value)) and not getattr(value, "__dict__", None)


def can_be_bare(kind: type) -> bool:
    """Tell whether the objects of this class are bare while they have no attributes."""
    is_plain = type(kind) is type and kind.__bases__ == (object,)
    return kind is object or (is_plain and vars(kind).keys() <= _OF_A_MARKER)


def in_module(value: object) -> tuple[str, str] | None:
    """The module and name of a bare object that is a global of the user's."""
    import cloudpickle

    place = _of_modules(len(sys.modules)).get(id(value))
    if place is None or getattr(sys.modules.get(place[0]), place[1], None) is not value:
        return None
    by_value = cloudpickle.list_registry_pickle_by_value()
    return None if any(f"{place[0]}.".startswith(f"{one}.") for one in by_value) else place


@functools.lru_cache(maxsize=1)
def _of_modules(_module_count: int) -> dict[int, tuple[str, str]]:
    found: dict[int, tuple[str, str]] = {}
    for module, loaded in sys.modules.copy().items():
        scope = vars(loaded).copy() if type(loaded) is ModuleType else {}
        file, package = str(scope.get("__file__")), module.partition(".")[0]
        is_other = package in ("__main__", SCRIPT_MODULE, "titan", *sys.builtin_module_names)
        if is_other or package in sys.stdlib_module_names or is_in_package(file):
            continue
        is_named = getattr(scope.get("__spec__"), "name", None) == module
        if is_named and (bare := [name for name, one in scope.items() if is_bare(one)]):
            for name in bare:
                found.setdefault(id(scope[name]), (module, name))
    return found


def reduced_in(module: str, value: object) -> Any:
    """Return what `__reduce__` would return for a marker of this module."""
    names = [name for name, held in vars(sys.modules[module]).copy().items() if held is value]
    return imported_marker, (module, names, type(value))


def imported_marker(module: str, names: list[str], kind: type) -> object:
    """Return the marker that the import has made, or a copy if only the sender has set these names."""
    held = map(vars(importlib.import_module(module)).get, names)
    markers = (value for value in held if type(value) is kind and is_bare(value))
    return next(markers, object.__new__(kind))


def in_script(value: object) -> Token | None:
    """Of a bare object that is or was a global of the script or notebook."""
    for token, one in _of_script.copy().items():
        if one is value:
            return token
    for name, one in _script_globals().copy().items():
        if one is value and not name.startswith("__") and name.strip("_0123456789"):
            token = name, sum(known == name for known, _ in _of_script.copy())
            _of_script[token] = value
            return token
    return None


def _script_globals() -> dict[str, Any]:
    return vars(sys.modules.get(SCRIPT_MODULE) or sys.modules["__main__"])


def reduced(value: object, token: Token) -> Any:
    """What `__reduce__` would return for a marker of the script."""
    return _reconstructor, (type(value), object, token)


def reduced_sentinel(value: Any) -> Any:
    """Reduce a `sentinel` of the script. Any other has a pickle that finds it by its name."""
    token = in_script(value) if value.__module__ in ("__main__", SCRIPT_MODULE) else None
    return token and (script_sentinel, (token, value.__name__, repr(value)))


def script_sentinel(token: Token, name: str, text: str) -> object:
    new = _SENTINEL(name, repr=text)
    new.__module__ = "__main__"
    return _known_or(new, token)


def reconstruct(kind: type, base: type, state: Any) -> Any:
    """In place of the function of `copyreg`, which ignores the state of an `object`."""
    if base is not object or state is None:
        return _reconstructor(kind, base, state)
    return _known_or(object.__new__(kind), state)


def _known_or(new: object, state: Token) -> Any:
    """Return this process's object for the marker. If it has none yet, `new` becomes that."""
    kind = type(new)
    imported = vars(sys.modules.get(SCRIPT_MODULE, sys)).get(state[0]) if not state[1] else None
    own = _script_globals().get(state[0]) if state not in _of_script and not state[1] else None
    for one in (imported, _of_script.get(state), own):
        if type(one) is kind and (kind is _SENTINEL or is_bare(one)):
            break
    else:
        one = new
    _of_script[state] = one
    return one
