"""What code has changed in some objects, in a form that another process can apply to its own copies.

Changes are made in place, and name existing objects by their path from the root. So shared objects stay
shared, and clients, locks and other objects that cannot be pickled stay as they are.
"""

from __future__ import annotations

import array
import asyncio
import contextlib
import dataclasses
import dis
import functools
import io
import itertools
import operator
import os
import pickle
import queue
import random
import sys
import threading
import types
from asyncio import Queue
from collections import UserDict, UserList, deque
from collections.abc import Callable, Collection, Iterable, Iterator
from enum import Enum
from pathlib import PurePath
from typing import Any, Final, NamedTuple, cast

from titan import local_classes
from titan.compat.agents import keep_released_name
from titan.compat.agents.hidden_state import (
    array_checksum,
    fingerprint,
    has_changed,
    is_database,
    pickle_digest,
)
from titan.compat.agents.unchanged import Entry, Reuse, Stretch
from titan.compat.steps import adapters
from titan.compat.steps.open_objects import open_state
from titan.errors import UserError
from titan.limits import OUTSIDE_OBJECTS_MAX
from titan.sdk.task.context import current

keep_released_name(globals())

Path = tuple[Any, ...]  # of (kind, key) pairs
States = Iterable[tuple[str, Any]]  # kinds, each with a state
_SCALARS: Final = frozenset((type(None), bool, int, float, complex, str, bytes))
_CODE: Final = (type, types.ModuleType, types.FunctionType, types.MethodType, Enum)
_ITEMS: Final = ("list", "dict", "set")
KEYED: Final = ("dict", "attributes", "variables", "class")  # edits remove and assign keys
_RECORDS: Final = (types.SimpleNamespace, UserDict, UserList)
# Data that `==` does not compare.
_STATEFUL: Final = (io.StringIO, io.BytesIO, random.Random, itertools.count, queue.Queue, Queue)
_EVENTS: Final = (threading.Event, asyncio.Event)
_LOCKS: Final = (asyncio.Lock, asyncio.Semaphore, asyncio.Condition, asyncio.Barrier)
_LIST_ITERATOR: Final[type] = type(iter([]))
_ABSENT: Final = object()


class Node(NamedTuple):
    """One object's own state.

    `kind` is a key of `_APPLY`, "hidden", "parts", which never change, or "reached", which may.
    """

    owner: Any
    kind: str
    state: Any


class _Changes(list[tuple[Any, str, Any]]):
    """Only here are functions and classes named by their path. In a result, they are no shared data."""

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (tuple(self),)


class View:
    """The objects that `root` leads to, as they are now. `packages` are the user's, even if installed.

    `special` gives the states of an object that is not compared as usual, and None for all others.
    """

    def __init__(
        self,
        root: object,
        *,
        packages: Collection[str] = (),
        special: Callable[[Any], States | None] = lambda _: None,
        reuse: Reuse | None = None,
    ) -> None:
        self.objects: dict[Path, Any] = {}
        self.paths: dict[int, Path] = {}
        self.nodes: dict[tuple[int, str], Node] = {}

        def visit(path: Path, value: Any, into: View | Stretch) -> list[Entry]:
            """Add an object, and return those that it leads to."""
            if id(value) in self.paths or isinstance(value, Enum):
                return []
            states = special(value)
            if isinstance(value, types.ModuleType) and not states:
                return []
            into.objects[path], into.paths[id(value)] = value, path
            found: list[Entry] = []
            for kind, state in states_of(value, packages) if states is None else states:
                into.nodes[id(value), kind] = Node(value, kind, state)
                found += [
                    ((*path, (kind, key)), one)
                    for key, one in _children(kind, state)
                    if type(one) not in _SCALARS
                ]
            return found

        def visit_stretch(stretch: Stretch, reuse: Reuse) -> list[Entry | Stretch]:
            if stretch.is_unchanged(self.paths, reuse=reuse):
                reuse.counted += stretch.counted
            else:
                before = reuse.counted
                stretch.begin()
                found = [child for entry in stretch.entries for child in visit(*entry, stretch)]
                stretch.end(found, counted=reuse.counted - before, others=reuse.others)
            self.objects |= stretch.objects
            self.paths |= stretch.paths
            self.nodes |= stretch.nodes
            return stretch.children

        waiting = deque[Any]([((), root)])
        with reuse.next_view() if reuse else contextlib.nullcontext():
            while waiting:
                item = waiting.popleft()
                if reuse and (
                    stretch := item if type(item) is Stretch else reuse.stretch_at(*item)
                ):
                    waiting += visit_stretch(stretch, reuse)
                else:
                    waiting += visit(item[0], item[1], self)

    def changes(self, later: View) -> list[tuple[Any, str, Any]]:
        """Each is an object, a kind and an edit. Pass them to `dump`, and then to `apply`.

        Those of the kind "hidden" cannot be applied.
        """
        found = _Changes()
        is_new = map(operator.is_not, self.nodes.values(), map(later.nodes.get, self.nodes))
        for key, node in itertools.compress(self.nodes.items(), is_new):
            now = later.nodes.get(key) or self._look_again(node, later)
            if now is not None and (edit := _edit(node, now.state)) is not None:
                found.append((node.owner, node.kind, edit))
        return found

    def _look_again(self, node: Node, later: View) -> Node | None:
        """A node that `later` lacks, if it still counts."""
        return None

    def short_name(self, value: object) -> str:
        """The nearest variable or attribute, and its class. The keys of dictionaries can be secrets."""
        path = self.paths[id(value)]
        names = [key for step, key in path if step in ("variables", "attributes", "class")]
        return f"{names[-1]} ({type(value).__name__})" if names else f"a {type(value).__name__}"

    def name(self, value: object) -> str:
        """The way to one of the objects from an element of the root, and its class."""
        steps = self.paths[id(value)][1:]
        way = "".join(f"[{key!r}]" if kind in _ITEMS else f".{key}" for kind, key in steps)
        return f"{way} ({type(value).__module__}.{type(value).__name__})"

    def dump(self, value: object) -> tuple[bytes, bool]:
        """A pickle that refers to this view's objects, and whether one of those can change."""
        mutable = False
        owners = {id(one[0]) for one in value} if isinstance(value, _Changes) else set()

        def path_of(_pickler: object, one: object) -> bytes | None:
            nonlocal mutable
            if (type(one) is str or issubclass(type(one), PurePath)) and _names_job_folder(
                str(one)
            ):
                return pickle.dumps(one)
            scope = one.__globals__ if type(one) is types.FunctionType else None
            if id(one) not in self.paths and scope is not None and id(scope) in self.paths:
                raise TypeError("a function from exec() would get its own copy of these variables")
            path = self.paths.get(id(one))
            if (
                path is None
                or type(one) is tuple
                or (isinstance(one, _CODE) and id(one) not in owners)
            ):
                return None
            mutable = mutable or any((id(one), kind) in self.nodes for kind in _APPLY)
            return pickle.dumps(path)

        def dumped(base: type) -> bytes:
            methods = {"persistent_id": path_of}
            type("Pickler", (_WithErrors, base), methods)(out := io.BytesIO()).dump(value)
            return out.getvalue()

        try:
            data = dumped(pickle.Pickler)
        except (pickle.PicklingError, AttributeError, TypeError):  # a local class, or a module
            data = dumped(local_classes.Pickler)
        return data, mutable

    def load(self, data: bytes) -> Any:
        """Raises `KeyError` if the pickle refers to an object that this view lacks."""
        objects = self.objects

        class Unpickler(pickle.Unpickler):
            def persistent_load(self, path: bytes) -> Any:
                found = pickle.loads(path)  # noqa: S301 - the job's own record
                if type(found) is tuple and found in objects:
                    return objects[found]
                with contextlib.suppress(UserError):
                    found = current()._moved(found)
                return objects[found] if type(found) is tuple else found

        return Unpickler(io.BytesIO(data)).load()


class _WithErrors:
    """For a pickler. The usual pickle of an error with its own `__init__` loads wrongly, or not at all."""

    def reducer_override(self, value: object) -> Any:
        if issubclass(type(value), Exception) and not isinstance(value, ExceptionGroup):
            with contextlib.suppress(UserError):  # outside a job
                return adapters.reduce_error(cast("Exception", value))
        usual = getattr(super(), "reducer_override", None)
        return NotImplemented if usual is None else usual(value)


def _names_job_folder(text: str) -> bool:
    """A later attempt has other folders."""
    try:
        return "/" in text and adapters.labelled(text) != text
    except UserError:  # outside a job
        return False


def apply(changes: Iterable[tuple[Any, str, Any]]) -> None:
    """Makes the changes. Raises if an object cannot be changed in place."""
    for owner, kind, edit in changes:
        _APPLY[kind](owner, edit)


def states_of(value: Any, packages: Collection[str]) -> Iterator[tuple[str, Any]]:
    """How a `View` usually sees an object."""
    kind = type(value)
    if kind not in (list, dict, tuple) and (state := open_state(value)):
        yield "hidden", state
        return
    if isinstance(value, (*_CODE, functools.partial)):
        yield from _states_of_code(value, packages)
        return
    is_users = is_own(kind.__module__, packages)
    if isinstance(value, list | tuple):
        yield "list", list(value)
    elif isinstance(value, dict):
        yield "dict", dict(value)
    elif isinstance(value, set):
        yield "set", set(value)
    elif isinstance(value, _EVENTS):
        yield "event", value.is_set()
    elif not is_users and _is_record(value):  # its private attributes are connections and caches
        yield "attributes", {k: v for k, v in attributes_of(value).items() if k[0] != "_"}
    elif isinstance(value, (deque, _LIST_ITERATOR, *_STATEFUL)) or (
        not is_users and _is_data(kind)
    ):
        yield "content", _digest(value)
    elif (not is_users and not isinstance(value, _LOCKS)) or is_database(value):
        yield "hidden", fingerprint(value)
    if is_users:
        yield "attributes", _pickled_attributes(value)
        yield "parts", {"__class__": kind}


def is_own(module: object, packages: Collection[str]) -> bool:
    """Whether it is the user's module."""
    return str(module).partition(".")[0] in packages or not is_library(str(module))


def _states_of_code(value: Any, packages: Collection[str]) -> Iterator[tuple[str, Any]]:
    """A callback leads to the data that it changes, and a class holds what its objects share."""
    if isinstance(value, functools.partial):
        yield "parts", {"func": value.func, "args": value.args, "keywords": value.keywords}
    elif isinstance(value, types.MethodType):
        yield "parts", {"__self__": value.__self__, "__func__": value.__func__}
    elif not is_own(value.__module__, packages):
        return
    elif isinstance(value, types.FunctionType):
        yield "variables", variables_of(value)
    elif not issubclass(value, Enum):
        data = {
            name: one
            for name, one in vars(value).items()
            if not name.startswith(("__", "_abc_")) and not hasattr(type(one), "__get__")
        }
        yield "class", data
        yield "parts", {"__bases__": value.__bases__}


def variables_of(function: types.FunctionType) -> dict[str, Any]:
    """Its enclosing variables, and the globals that it names."""
    scope = function.__globals__
    found = {name: scope[name] for name in _globals_in(function.__code__) if name in scope}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # not assigned yet
            found[name] = cell.cell_contents
    return found


@functools.lru_cache(maxsize=OUTSIDE_OBJECTS_MAX)
def _globals_in(code: types.CodeType) -> tuple[str, ...]:
    own = (one.argval for one in dis.get_instructions(code) if one.opname.endswith("_GLOBAL"))
    inner = (one for one in code.co_consts if isinstance(one, types.CodeType))
    return tuple(dict.fromkeys(itertools.chain(own, *map(_globals_in, inner))))


def _is_record(value: object) -> bool:
    kind = type(value)
    has_fields = any(hasattr(kind, name) for name in ("__pydantic_fields__", "__struct_fields__"))
    return has_fields or dataclasses.is_dataclass(kind) or isinstance(value, _RECORDS)


def _is_data(kind: Any) -> bool:
    return kind.__hash__ is None or hasattr(kind, "__array__") or is_numpy_generator(kind)


def is_numpy_generator(kind: type) -> bool:
    """Of random numbers."""
    return str(kind.__module__).startswith("numpy.random") and hasattr(kind, "standard_normal")


@functools.cache
def is_library(module: str) -> bool:
    """Whether it is installed or standard, and so not the user's."""
    if module == "__main__":
        return False
    if module.partition(".")[0] in (*sys.stdlib_module_names, "titan"):
        return True
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return "/site-packages/" in file or "/dist-packages/" in file


def attributes_of(value: Any) -> dict[str, Any]:
    """With its slots, and without cached properties."""
    found = dict(getattr(value, "__dict__", ()))
    for name, member in _special_members(value.__class__):
        if isinstance(member, functools.cached_property):
            found.pop(name, None)
        else:
            with contextlib.suppress(AttributeError, TypeError):  # it is empty, or of a proxy
                found[name] = member.__get__(value)
    return found


@functools.lru_cache(maxsize=1024)
def _special_members(kind: type) -> list[tuple[str, Any]]:
    special = (functools.cached_property, types.MemberDescriptorType)
    members = (one for base in kind.__mro__ for one in list(vars(base).items()))
    return [one for one in members if isinstance(one[1], special) and one[0] != "__weakref__"]


def _pickled_attributes(value: Any) -> dict[str, Any]:
    """A class can leave attributes out with `__getstate__`."""
    found = attributes_of(value)
    if is_library(getattr(type(value).__getstate__, "__module__", "builtins")):
        return found
    try:
        kept = value.__getstate__()
    except (TypeError, pickle.PicklingError):  # it refuses to be pickled
        return found
    return {k: v for k, v in found.items() if k in kept} if isinstance(kept, dict) else found


def _digest(value: Any) -> object:
    if isinstance(value, queue.Queue | Queue):
        return value.qsize()
    if isinstance(value, _LIST_ITERATOR):
        return operator.length_hint(value)
    if isinstance(value, itertools.count):
        return repr(value)
    if (
        type(value) is getattr(sys.modules.get("numpy"), "ndarray", None)
        and value.dtype.kind in "biuf"
    ):
        return value.shape, value.dtype.str, array_checksum(value)
    return pickle_digest(value) or (list(map(id, value)) if isinstance(value, deque) else None)


def _children(kind: str, state: Any) -> Iterable[tuple[Any, Any]]:
    if kind == "list":
        return enumerate(state)
    if kind == "set":
        return ((one, one) for one in state)
    return () if kind in ("content", "event", "hidden") else state.items()


def _is_same(one: object, other: object) -> bool:
    return one is other or (type(one) is type(other) and type(one) in _SCALARS and one == other)


def _edit(node: Node, now: Any) -> Any:
    """None if nothing has changed."""
    old = node.state
    if node.kind == "hidden":
        return has_changed(old, now) or None
    if node.kind == "reached":
        return None
    if node.kind == "event":
        return None if old == now else now
    if node.kind == "content":
        is_count = isinstance(node.owner, itertools.count)
        return None if old == now else (old, now) if is_count else _Copy(node.owner)
    if node.kind == "set":
        return None if old == now else (list(old - now), list(now - old))
    if node.kind == "list":
        kept = sum(itertools.takewhile(operator.truth, map(_is_same, old, now)))
        return None if kept == len(old) == len(now) else (kept, now[kept:])
    gone = [key for key in old if key not in now]
    has_order = node.kind == "dict" and node.owner is not os.environ  # never record all of that
    if has_order and not all(map(_is_same, (key for key in old if key in now), now)):
        return list(old), list(now.items())  # the order has changed
    new = [(key, one) for key, one in now.items() if not _is_same(old.get(key, _ABSENT), one)]
    return (gone, new) if gone or new else None


class _Copy:
    """Unpickles as a copy of the object, not as a reference to it."""

    def __init__(self, value: object) -> None:
        self._value = value

    def __reduce__(self) -> tuple[Any, ...]:
        return pickle.loads, (pickle.dumps(self._value),)


def _apply_list(owner: list[Any], edit: tuple[int, list[Any]]) -> None:
    kept, added = edit
    if len(owner) < kept:
        raise IndexError("a list is shorter than it was")
    owner[kept:] = added


def _apply_dict(owner: dict[Any, Any], edit: tuple[list[Any], list[Any]]) -> None:
    for key in edit[0]:
        del owner[key]
    for key, value in edit[1]:
        owner[key] = value


def _apply_set(owner: set[Any], edit: tuple[list[Any], list[Any]]) -> None:
    for one in edit[0]:
        owner.remove(one)
    owner.update(edit[1])


def _apply_attributes(owner: Any, edit: tuple[list[str], list[Any]]) -> None:
    """Without `__setattr__`, which has had its say."""
    for name, value in (*((name, _ABSENT) for name in edit[0]), *edit[1]):
        slot = getattr(type(owner), name, None)
        if not isinstance(slot, types.MemberDescriptorType):
            _apply_dict(vars(owner), ([name], []) if value is _ABSENT else ([], [(name, value)]))
        elif value is _ABSENT:
            slot.__delete__(owner)
        else:
            slot.__set__(owner, value)


def _apply_variables(owner: Any, edit: tuple[list[str], list[Any]]) -> None:
    cells = dict(zip(owner.__code__.co_freevars, owner.__closure__ or (), strict=True))
    for name, value in edit[1]:
        if name in cells:
            cells[name].cell_contents = value
        else:
            owner.__globals__[name] = value


def _apply_class(owner: type, edit: tuple[list[str], list[Any]]) -> None:
    for name in edit[0]:
        type.__delattr__(owner, name)
    for name, value in edit[1]:
        type.__setattr__(owner, name, value)


def _apply_content(owner: Any, new: Any) -> None:
    if isinstance(owner, deque):
        owner.clear()
        owner.extend(new)
    elif isinstance(owner, itertools.count):  # it can only be advanced
        if repr(owner) != new[0]:
            raise ValueError(f"a counter in deps is {owner!r}, and was {new[0]}")
        while repr(owner) != new[1]:
            next(owner)
    elif type(owner) is _LIST_ITERATOR:
        count = operator.length_hint(owner) - operator.length_hint(new)
        deque(itertools.islice(cast("Any", owner), count), 0)
    elif isinstance(owner, bytearray | array.array):
        owner[:] = new
    elif hasattr(owner, "__array_interface__") and owner.shape == new.shape:
        owner[...] = new  # its views see the change too
    elif hasattr(owner, "bit_generator"):
        owner.bit_generator.state = new.bit_generator.state
    elif hasattr(owner, "__setstate__"):
        owner.__setstate__(new.__reduce_ex__(4)[2])
    else:
        raise TypeError(f"a {type(owner).__name__} in deps cannot be restored in place")


_APPLY: Final[dict[str, Any]] = {
    "list": _apply_list,
    "dict": _apply_dict,
    "set": _apply_set,
    "attributes": _apply_attributes,
    "content": _apply_content,
    "variables": _apply_variables,
    "class": _apply_class,
    "import": lambda _, edit: edit(),
    "event": lambda owner, is_set: owner.set() if is_set else owner.clear(),
}
