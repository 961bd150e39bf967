"""Makes and fills the copies of classes that arrive by value.

cloudpickle creates an empty class for each pickle, even one that it then discards, and so runs the user's
`__init_subclass__` or metaclass again, without the class's keywords. What those did to the script's
registries has arrived already, so that is undone. They still run once, as they may call a library.
"""

from __future__ import annotations

import contextlib
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator
from types import FunctionType
from typing import Any, Final

from titan.calls import class_copies, script_classes
from titan.calls.by_value import globals_named_by

_OF_A_BASE: Final = ("__init_subclass__",)
_OF_AN_ENUM: Final = (*_OF_A_BASE, "__new_member__", "__init__")
_OF_A_METACLASS: Final = ("__new__", "__init__", "__prepare__")
_OBJECTS_MAX: Final = 100_000  # that are searched for registries
_lock: Final = threading.RLock()
# The copies in this process, each with the attributes that it was last given.
_copies: Final[weakref.WeakKeyDictionary[type, set[str]]] = weakref.WeakKeyDictionary()

_Hook = tuple[type, str]


def made(make: Callable[..., type], *given: Any) -> type:
    """In place of cloudpickle's functions that begin a class or an enumeration."""
    from cloudpickle import cloudpickle

    is_enum = make.__name__.endswith("enum")
    name, module = given[1], given[4] if is_enum else given[3].get("__module__")
    if module == "__main__" and (imported := script_classes.imported(name)) is not None:
        return imported
    with _lock:
        kind: type | None = cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID.get(given[-2])
        if kind is None:
            bases, meta = (given[0], type(given[0][-1])) if is_enum else (given[2], given[0])
            hooks = _hooks(bases, _OF_AN_ENUM if is_enum else _OF_A_BASE)
            kind = _new(lambda: make(*given), hooks + _hooks([meta], _OF_A_METACLASS))
            _copies[kind] = set()
        return kind


def filled(fill: Callable[[type, Any], type], kind: type, state: Any) -> type:
    """A class that was defined here stays as it is: copies of its methods would not see its variables."""
    if kind in _copies:
        for name in (_copies[kind] - state[0].keys()) & vars(kind).keys():
            with contextlib.suppress(AttributeError, TypeError):  # Python manages it
                delattr(kind, name)
        fill(kind, state)
        class_copies.fill_members(kind, state)
        _copies[kind] = set(state[0])
    return kind


def _hooks(kinds: Iterable[Any], names: tuple[str, ...]) -> list[_Hook]:
    classes = (getattr(one, "__origin__", one) for one in kinds)
    above = {it: None for one in classes for it in getattr(one, "__mro__", ()) if it in _copies}
    return [(one, name) for one in above for name in names if name in vars(one)]


def _new(make: Callable[[], type], hooks: list[_Hook]) -> type:
    if not hooks:
        return make()
    with _undone([owner for owner, _ in hooks]):
        try:
            return make()
        except Exception:  # such as for a missing keyword or attribute
            with _without(hooks):
                return make()


@contextlib.contextmanager
def _without(hooks: list[_Hook]) -> Iterator[None]:
    removed = [(owner, name, vars(owner)[name]) for owner, name in hooks]
    for owner, name, _ in removed:
        type.__delattr__(owner, name)
    try:
        yield
    finally:
        for owner, name, hook in removed:
            type.__setattr__(owner, name, hook)


@contextlib.contextmanager
def _undone(owners: list[type]) -> Iterator[None]:
    """Restores what has arrived by value and can be reached from these classes."""
    before = [(one, _content(one)) for one in _holders(owners)]
    try:
        yield
    finally:
        for one, content in before:
            if not isinstance(one, type):
                one.clear()
                (one.extend if isinstance(one, list) else one.update)(content)
                continue
            for name in vars(one).keys() - content.keys():
                type.__delattr__(one, name)
            for name in (it for it in content if vars(one).get(it, one) is not content[it]):
                type.__setattr__(one, name, content[name])


def _content(holder: Any) -> Any:
    if isinstance(holder, type):
        return dict(vars(holder))
    return dict(holder) if isinstance(holder, dict) else list(holder)


def _holders(owners: list[type]) -> Iterator[Any]:
    """Copied classes, and the lists, sets and dictionaries of those, their objects and their functions."""
    left: list[Any] = [*owners]
    seen: dict[int, Any] = {}
    while left and len(seen) < _OBJECTS_MAX:
        if id(one := left.pop()) in seen:
            continue
        seen[id(one)], kind = one, type(one)
        if issubclass(kind, type) and one in _copies:
            left += (*vars(one).values(), *one.__bases__, kind)
            yield one
        elif issubclass(kind, dict | list | set) and kind.__module__ in ("builtins", "collections"):
            left += one.values() if issubclass(kind, dict) else one
            yield one
        elif kind in (classmethod, staticmethod):
            left.append(one.__func__)
        elif kind is FunctionType and "__spec__" not in (scope := one.__globals__):
            left += (scope[it] for it in globals_named_by(one.__code__) if it in scope)
            if seen.setdefault(id(scope), None) is None:  # a hook may assign a global
                seen[id(scope)] = scope
                yield scope
        elif kind in _copies:
            left.append(getattr(one, "__dict__", None))
