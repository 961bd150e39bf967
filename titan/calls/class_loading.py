"""Makes and fills the copies of classes that arrive by value.

cloudpickle creates an empty class for each pickle, even one that it then discards, and so runs
`__init_subclass__` and the metaclass again, without the class's attributes and keywords. A hook may
register the class with a library, so it runs once in each process, if possible when the class is complete.
What it does to the class and the script's registries has arrived already, so that is undone.
"""

from __future__ import annotations

import contextlib
import functools
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator
from types import FunctionType
from typing import Any, Final

from titan.calls import class_copies, libraries, script_classes
from titan.calls.notes import SINGLE
from titan.calls.variables import globals_named_by

_OF_A_MODEL: Final = ("__pydantic_init_subclass__", "__pydantic_on_complete__")
_OF_AN_ENUM: Final = ("__init_subclass__", "__new_member__", "__init__")
_OF_A_METACLASS: Final = ("__new__", "__init__", "__prepare__")
_lock: Final = threading.RLock()
# The copies in this process, each with the attributes that it was last given.
_copies: Final[weakref.WeakKeyDictionary[type, set[str]]] = weakref.WeakKeyDictionary()

_Hook = tuple[type, str]


def made(postponed: list[Callable[[], None]], make: Callable[..., type], *given: Any) -> type:
    """In place of cloudpickle's functions that begin a class or an enumeration. Adds to `postponed` what
    must be called when the pickle is loaded."""
    from cloudpickle import cloudpickle

    is_enum = make.__name__.endswith("enum")
    name, module = given[1], given[4] if is_enum else given[3].get("__module__")
    if module == "__main__" and (imported := script_classes.imported(name)) is not None:
        return imported
    with _lock:
        kind: type | None = cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID.get(given[-2])
        if kind is None:
            bases, meta = (given[0], type(given[0][-1])) if is_enum else (given[2], given[0])
            late = [] if is_enum else _late_hooks(bases, meta)
            hooks = _hooks(bases, _OF_AN_ENUM if is_enum else _OF_A_MODEL) + _hooks(
                [meta], _OF_A_METACLASS
            )
            with _postponing(late) as calls:
                kind = _new(lambda: make(*given), [one for one in hooks if one not in late])
            empty = dict(vars(kind))
            postponed += (functools.partial(_run_late, kind, empty, *one) for one in calls.items())
            _copies[kind] = set()
        return kind


def filled(fill: Callable[[type, Any], type], kind: type, state: Any) -> type:
    """A class that was defined here stays as it is: copies of its methods would not see its variables."""
    if kind in _copies:
        for name in (_copies[kind] - state[0].keys()) & vars(kind).keys():
            with contextlib.suppress(AttributeError, TypeError):  # Python manages it
                delattr(kind, name)
        if hooks := _hooks([type(kind)], ("__setattr__",)) if type(kind) in _copies else None:
            with _lock, _without(hooks):  # no class body goes through them
                fill(kind, state)
        else:
            fill(kind, state)
        class_copies.complete(kind, state)
        _copies[kind] = set(state[0])
        script_classes.publish(kind)
    return kind


def _above(kinds: Iterable[Any]) -> Iterable[type]:
    classes = (one if isinstance(one, type) else getattr(one, "__origin__", one) for one in kinds)
    return {it: None for one in classes for it in getattr(one, "__mro__", ())}


def _hooks(kinds: Iterable[Any], names: tuple[str, ...]) -> list[_Hook]:
    return [(one, it) for one in _above(kinds) if one in _copies for it in names if it in vars(one)]


def _late_hooks(bases: Iterable[Any], meta: Any) -> list[_Hook]:
    """Those that can wait. The standard library's register nothing, and other classes may need them."""
    hooks = [(one, "__init_subclass__") for one in _above(bases)]
    hooks += [(one, "__init__") for one in _above([meta])]
    return [
        (owner, name)
        for owner, name in hooks
        if type(getattr(hook := vars(owner).get(name), "__func__", hook)) is FunctionType
        and not libraries.is_standard(owner.__module__)
        and owner.__module__ != "typing_extensions"
    ]


@contextlib.contextmanager
def _postponing(hooks: list[_Hook]) -> Iterator[dict[str, Callable[[], None]]]:
    """Yields the first call of each name, which makes the others. Other threads get the real hooks."""
    calls: dict[str, Callable[[], None]] = {}
    real = {(owner, name): vars(owner)[name] for owner, name in hooks}
    thread = threading.get_ident()

    def stand_in(owner: Any, name: str) -> Any:
        hook = getattr(real[owner, name], "__func__", real[owner, name])

        def note(kind: type, /, *args: Any, **keywords: Any) -> None:
            if threading.get_ident() != thread:
                return hook(kind, *args, **keywords)  # type: ignore[no-any-return]
            calls.setdefault(name, functools.partial(_call, hook, kind, args, keywords))
            return getattr(super(owner, kind), name)(*args)  # type: ignore[no-any-return]

        return note if name == "__init__" else classmethod(note)

    for owner, name in hooks:
        type.__setattr__(owner, name, stand_in(owner, name))
    try:
        yield calls
    finally:
        for (owner, name), hook in real.items():
            type.__setattr__(owner, name, hook)


def _call(hook: Any, kind: type, args: tuple[Any, ...], keywords: dict[str, Any]) -> None:
    """A metaclass gets the attributes that the class has now."""
    if args and type(args[-1]) is dict:
        args = (*args[:-1], dict(vars(kind)))
    hook(kind, *args, **keywords)


def _run_late(kind: type, empty: dict[str, Any], name: str, call: Callable[[], None]) -> None:
    """A hook may refuse what it has added to the class itself, and the script's may need keywords."""
    with _lock, _undone([kind]):
        with contextlib.suppress(Exception):
            return call()
        if name == "__init__":
            own = _hooks([type(kind)], (name,))
            call = functools.partial(_init, kind)
        else:
            own = _hooks(kind.__bases__, (name,))
            call = functools.partial(_init_subclass, kind)
        with _without(own):
            with contextlib.suppress(Exception):
                if own:
                    return call()
            _restore(kind, empty)
            return call()


def _init(kind: Any) -> None:
    type(kind).__init__(kind, kind.__name__, kind.__bases__, dict(vars(kind)))


def _init_subclass(kind: Any) -> None:
    super(kind, kind).__init_subclass__()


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
            _restore(one, content)


def _restore(holder: Any, content: Any) -> None:
    if not isinstance(holder, type):
        holder.clear()
        if isinstance(holder, dict):
            for key, one in content.items():  # `Counter.update` would add
                holder[key] = one
        else:
            (holder.extend if isinstance(holder, list) else holder.update)(content)
        return
    for name in vars(holder).keys() - content.keys():
        type.__delattr__(holder, name)
    for name in (it for it in content if vars(holder).get(it, holder) is not content[it]):
        type.__setattr__(holder, name, content[name])


def _content(holder: Any) -> Any:
    if isinstance(holder, type):
        return dict(vars(holder))
    return dict(holder) if isinstance(holder, dict) else list(holder)


def _holders(owners: list[type]) -> Iterator[Any]:
    """Copied classes, and the lists, sets and dictionaries of those, their objects and their functions."""
    left: list[Any] = [*owners]
    seen: dict[int, Any] = {}
    while left:
        if type(one := left.pop()) in SINGLE or id(one) in seen:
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
