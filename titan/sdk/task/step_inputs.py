"""The inputs of a step besides plain arguments: its receiver, captured variables and the state of objects.

A replayed step does not repeat its changes to those, such as counting a request. So a change made during a
step is not part of later keys: the variable keeps the digest that it had before.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import hashlib
import io
import logging
import pickle
import sys
import threading
import types
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from titan.calls.data_classes import fields_of
from titan.calls.values import encode_argument
from titan.calls.variables import variables_of
from titan.limits import STEP_INPUT_DIGESTS_MAX
from titan.sdk.fingerprint import Walk, digest, is_importable, name_of, of_whole_content
from titan.sdk.task.files.places import Move, to_labels
from titan.sdk.task.other_pythons import Compiled, TranslatedWalk, Translation
from titan.sdk.task.step_columns import SCALARS, Columns
from titan.sdk.user_code.projects import is_installed
from titan.spec.call_values import CannotTravel

_CONTAINERS: Final = (list, tuple, dict)
_STATELESS: Final = (type, logging.Logger, type(threading.Lock()), type(threading.RLock()))
_DICT_VIEWS: Final[tuple[type[Any], ...]] = (type({}.keys()), type({}.values()), type({}.items()))
_OWN_CLIENTS: Final = ("TitanClient", "AsyncClient", "TaskContext", "AsyncTaskContext")
_DEPTH_MAX: Final = 40  # of nested objects; well within the recursion limit
_LIBRARY_DEPTH_MAX: Final = 2
_TABLE_ITEMS_MIN: Final = 32  # a smaller container is walked each time
_COLUMN_ITEMS_MIN: Final = 1000
_CYCLE: Final = b"cycle"
_ABSENT: Final = b""

_Descriptors = list[tuple[str, Any]]
_Digests = dict[str, bytes]  # by attribute or variable
_Notes = list[tuple[object, dict[str, tuple[bytes, bytes]]]]  # owners with their `_Changes`


class _Changes:
    """What steps have changed in this process, which may run one attempt after another."""

    def __init__(self) -> None:
        self.by_owner: dict[int, dict[str, tuple[bytes, bytes]]] = {}  # name → digest after, before
        self._pinned: list[object] = []  # owners without weak references, so that their ids stay
        self._job = ""

    def note(self, owner: object, name: str, *, after: bytes, before: bytes) -> None:
        if id(owner) not in self.by_owner:
            try:
                weakref.finalize(owner, self.by_owner.pop, id(owner), None).atexit = False
            except TypeError:
                self._pinned.append(owner)
        self.by_owner.setdefault(id(owner), {})[name] = after, before

    def begin(self, job: str) -> None:
        while job != self._job and self._pinned:
            self.by_owner.pop(id(self._pinned.pop()), None)
        self._job = job


_changes: Final = functools.cache(_Changes)


class ChangedResult:
    """A result that contains objects which steps have changed, as in `order = step("a", reserve, order)`.

    It unpickles as the result itself, with the same changes noted, so later steps keep their keys.
    """

    def __init__(self, value: object, notes: _Notes) -> None:
        self._parts = value, notes

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore_changes, self._parts


def _restore_changes(value: object, notes: _Notes) -> object:
    """Recorded steps refer to this function by name."""
    for owner, changed in notes:
        for name, (after, before) in changed.items():
            _changes().note(owner, name, after=after, before=before)
    return value


class InputsKey(str):
    """A key that an adapter has computed from inputs, with the opaque objects among them."""

    opaque: Sequence[object] = ()


class StepInputs:
    """`digest` is empty for a top-level function with plain arguments."""

    def __init__(
        self,
        work: Callable[..., Any],
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        *,
        job: str,
        is_agent: bool = False,
    ) -> None:
        _changes().begin(job)
        given = (*args, *(kwargs[name] for name in sorted(kwargs)))
        self._roots = []
        walk = _AgentWalk({}) if is_agent else _Walk({})
        for one in given:
            if not _is_plain(one):
                self._roots.append(one)
            elif classes := list(_data_classes(one)):
                self._roots.append(classes)
        if not _is_plain_function(work):
            self._roots.append(work)
        parts = [walk.value(one) for one in self._roots]
        self.digest = digest(*parts) if parts else b""
        self.opaque, self.lambdas = walk.opaque, walk.lambdas
        self._before, self._tables = walk.owners, walk.tables

    def digest_with(self, translation: Translation) -> bytes:
        """Return the `digest` of a Python that compiles the `lambdas` like this."""
        walk = _TranslatingWalk(translation)
        return digest(*map(walk.value, self._roots))

    def note_changes(self) -> None:
        """Call this when the step's function has ended."""
        walk = _Walk(self._before, tables=self._tables)
        for one in self._roots:
            walk.value(one)

    def with_changes(self, result: object) -> ChangedResult | None:
        """Return what to record instead of the result, if it contains a changed input."""
        changed = _changes().by_owner
        if not any(key in changed for key in self._before):
            return None
        walk = _Walk({})
        walk.value(result)
        notes = [
            (owner, dict(changed[key]))
            for key, (owner, _) in walk.owners.items()
            if key in changed and type(owner).__module__ != "builtins"
        ]
        return ChangedResult(result, notes) if notes else None


def _is_plain(value: object) -> bool:
    try:
        encode_argument(value, "")
    except CannotTravel:
        return False
    return True


def _data_classes(value: Any) -> Iterator[str]:
    """Plain data is encoded without its classes, so `Charge(1)` would equal `Refund(1)`."""
    if type(value) in SCALARS:
        return
    inside: Iterable[Any] = ()
    if isinstance(value, list | tuple | dict):
        inside = value.values() if isinstance(value, dict) else value
    elif (fields := fields_of(type(value))) is not None:
        inside = [getattr(value, name) for name, _ in fields]
    if not is_library(type(value).__module__):
        yield name_of(type(value))
    for one in inside:
        yield from _data_classes(one)


def _is_plain_function(work: Any) -> bool:
    defaults = getattr(work, "__defaults__", None) or getattr(work, "__kwdefaults__", None)
    return is_importable(work) and not defaults


@functools.cache
def is_library(module: str) -> bool:
    """Whether it is installed or standard, and so not the user's."""
    file = getattr(sys.modules.get(module), "__file__", None)
    if file is None or module.startswith("titan."):
        return module.partition(".")[0] in (*sys.stdlib_module_names, "titan")
    return is_installed(Path(file).resolve())


def _has_equality(kind: Any) -> bool:
    return kind.__eq__ is not object.__eq__


def _descriptors(kind: type) -> _Descriptors:
    """Return the cached properties and the slots of a class."""
    return [
        (name, member)
        for base in kind.__mro__
        for name, member in vars(base).items()
        if isinstance(member, functools.cached_property)
        or (isinstance(member, types.MemberDescriptorType) and not name.startswith("__"))
    ]


def _attributes(descriptors: _Descriptors, value: Any) -> dict[str, Any]:
    found = dict(getattr(value, "__dict__", ()))
    for name, member in descriptors:
        if isinstance(member, functools.cached_property):
            found.pop(name, None)
        else:
            with contextlib.suppress(AttributeError):
                found[name] = member.__get__(value, type(value))
    return found


def attributes_of(value: object) -> dict[str, Any]:
    """Return an object's variables and slots, without cached properties."""
    return _attributes(_descriptors(type(value)), value)


def _unchanged_records(values: Sequence[Any]) -> list[dict[str, Any]]:
    if not _changes().by_owner.keys().isdisjoint(map(id, values)):
        raise TypeError
    return _records(values)


def _records(values: Sequence[Any]) -> list[dict[str, Any]]:
    """Return the attributes of objects of one class. Raises `TypeError` if more than those count."""
    first = values[0]
    kind: Any = type(first)
    if (
        kind.__new__ is not object.__new__
        or (fields_of(kind) is None and is_library(kind.__module__))
        or hasattr(kind, "__titan_key__")
        or kind.__name__ in _OWN_CLIENTS
        or first.__class__ is not kind
        or isinstance(first, _STATELESS)
        or callable(first)
    ):
        raise TypeError
    descriptors = _descriptors(kind)
    return [_attributes(descriptors, value) if descriptors else vars(value) for value in values]


def _is_table(value: Any) -> bool:
    """Tell whether it is a container so large that its digest is worth remembering."""
    kind: Any
    for kind in list, dict, tuple, set, frozenset:
        if issubclass(type(value), kind):
            return bool(kind.__len__(value) >= _TABLE_ITEMS_MIN)
    return False


class _Table(NamedTuple):
    digest: bytes  # empty if it must be walked each time
    owners: dict[int, _Digests]


class _Tables(dict[bytes, _Table]):
    """The results of earlier walks, by fingerprint. They keep none of the user's objects alive."""

    _size = 0

    def add(self, fingerprint: bytes, table: _Table) -> _Table:
        self._size += 1 + len(table.owners)
        if self._size > STEP_INPUT_DIGESTS_MAX:
            self.clear()
            self._size = 1 + len(table.owners)
        self[fingerprint] = table
        return table


_tables: Final = functools.cache(_Tables)


class _Fingerprinter(pickle.Pickler):
    """Writes all that a walk could see, at the speed of pickle. Nothing loads the result."""

    def __init__(self, write: Callable[[Any], object]) -> None:
        super().__init__(types.SimpleNamespace(write=write), pickle.HIGHEST_PROTOCOL)
        self.objects: dict[int, object] = {}
        self._readers: dict[type, Callable[[Any], object]] = {}
        self._changed = _changes().by_owner

    def reducer_override(self, value: Any) -> Any:
        if value is list:
            return NotImplemented
        kind, key = type(value), id(value)
        read = self._readers.get(kind) or self._readers.setdefault(kind, _state_reader(value))
        self.objects[key] = value
        return list, (), (key, kind.__qualname__, id(kind), self._changed.get(key), read(value))


def _state_reader(value: Any) -> Callable[[Any], object]:
    """Return what reads the objects of this class. Raises `TypeError` if only a walk can compare them."""
    kind: Any = type(value)
    if hasattr(kind, "__titan_key__"):
        return lambda item: item.__titan_key__()
    if isinstance(value, dict):
        return lambda item: (list(item.items()), getattr(item, "__dict__", None))
    if isinstance(value, list | tuple | set | frozenset):
        return lambda item: (list(item), getattr(item, "__dict__", None))
    if isinstance(value, (*_STATELESS, enum.Enum)):
        return repr
    is_own = not is_library(kind.__module__)
    if fields_of(kind) is not None or (is_own and kind.__new__ is object.__new__):
        descriptors = _descriptors(kind)
        has_slots = any(isinstance(item, types.MemberDescriptorType) for _, item in descriptors)
        return functools.partial(_attributes, descriptors) if has_slots else vars
    if callable(value) or not _has_equality(kind):
        raise TypeError
    return pickle.dumps


def _fingerprint(value: object) -> tuple[bytes, dict[int, object]]:
    """Return a digest that is valid only in this process, and the objects in the value by their ID."""
    made = hashlib.sha256()
    pickler = _Fingerprinter(made.update)
    pickler.dump(value)
    return made.digest(), pickler.objects


class _Walk:
    """One pass over the inputs. `before`: the `owners` of the pass before the step, to note changes."""

    def __init__(
        self, before: Mapping[int, tuple[object, _Digests]], *, tables: Iterable[bytes] = ()
    ) -> None:
        self.tables = set(tables)  # the fingerprints of those that the pass before the step has met
        self._is_in_table = self._has_cycle = False
        self.opaque: list[object] = []  # the objects whose state the digest may not cover
        self.lambdas: list[types.CodeType] = []  # whose bytecode the digest covers
        self.owners: dict[int, tuple[object, _Digests]] = {}
        self._before = before
        self._scalar = Walk().content
        self._records: dict[int, _Descriptors] = {}  # by the ID of a class that has only attributes
        self._seen: dict[int, tuple[object, bytes]] = {}
        # Per owner, so that the digest of a variable does not depend on where a cycle was entered.
        self._containers: dict[int, tuple[object, bytes]] = {}
        self._depth = self._library_depth = self._repeats = 0

    @functools.cached_property
    def _labelled(self) -> Move:
        return to_labels()

    def value(self, value: Any) -> bytes:
        if type(value) in SCALARS:
            return self._scalar(self._labelled(value))
        seen = self._containers if isinstance(value, _CONTAINERS) else self._seen
        if known := self._seen.get(id(value)) or seen.get(id(value)):
            self._repeats += 1
            self._has_cycle |= known[1] is _CYCLE
            return known[1]
        seen[id(value)], repeats = (value, _CYCLE), self._repeats
        is_table = not self._is_in_table and _is_table(value)
        if not (found := self._remembered(value) if is_table else None):
            self._is_in_table |= is_table  # the tables inside it could each reach all of it again
            found = digest(name_of(type(value)).encode(), *self._guarded_parts(value))
            self._is_in_table &= not is_table
        (self._seen if repeats == self._repeats else seen)[id(value)] = value, found
        return found

    def _remembered(self, value: Any) -> bytes | None:
        """Return the digest of a table, without a walk if it is unchanged. None: walk it in place."""
        try:
            fingerprint, objects = _fingerprint([value, self._depth, self._labelled.targets])
        except Exception:  # each class refuses in its own way
            return None
        if self._before and objects and fingerprint not in self.tables:
            return None  # the step has changed it, and only a walk finds which object
        table = _tables().get(fingerprint) or _tables().add(fingerprint, self._walk_table(value))
        if not table.digest or not table.owners.keys() <= objects.keys():
            return None
        self.tables.add(fingerprint)
        self.owners.update((key, (objects[key], found)) for key, found in table.owners.items())
        return table.digest

    def _walk_table(self, value: object) -> _Table:
        """With a cycle or an opaque object, the digest depends on the way by which a walk arrives."""
        walk = _Walk({})
        walk._is_in_table, walk._depth = True, self._depth
        columns = Columns(
            labelled=self._labelled, attributes=_unchanged_records, elements=walk._elements
        )
        with contextlib.suppress(Exception):  # the walk handles what is not plain data
            return _Table(columns.digests([value], _DEPTH_MAX - self._depth)[0], columns.owners)
        found = walk.value(value)
        if walk._has_cycle or walk.opaque:
            return _Table(b"", {})
        return _Table(found, {key: digests for key, (_, digests) in walk.owners.items()})

    def _guarded_parts(self, value: Any) -> list[bytes]:
        self._depth += 1
        try:
            return self._parts(value) if self._depth < _DEPTH_MAX else self._unknown(value)
        except Exception:  # proxies and lazy objects raise anything when they are inspected
            if hasattr(type(value), "__titan_key__"):
                raise
            return self._unknown(value)
        finally:
            self._depth -= 1

    def _parts(self, value: Any) -> list[bytes]:
        kind = type(value)
        if kind in _CONTAINERS:
            return self._elements(value)
        if (descriptors := self._records.get(id(kind))) is not None:
            return [self.variables(value, _attributes(descriptors, value), is_all=True)]
        if hasattr(kind, "__titan_key__"):
            return [self.value(value.__titan_key__())]
        if isinstance(value, list | tuple | set | frozenset | dict):
            own = getattr(value, "__dict__", None)  # of a subclass
            return self._elements(value) + ([self.variables(value, dict(own))] if own else [])
        if isinstance(value, _DICT_VIEWS):
            return self._elements(list(value))
        if isinstance(value, _STATELESS) or (
            kind.__name__ in _OWN_CLIENTS and kind.__module__.startswith("titan")
        ):
            return [name_of(value).encode()]
        return self._code(value) or self._object(value)

    def _elements(self, value: Any) -> list[bytes]:
        if isinstance(value, set | frozenset):
            return sorted(map(self.value, tuple(value)))
        if isinstance(value, dict):
            return sorted(digest(*map(self.value, pair)) for pair in list(value.items()))
        if all(type(one) in SCALARS for one in value) and _is_plain(value):
            return [bytes(encode_argument(self._labelled(value), ""))]
        return [self.value(one) for one in tuple(value)]

    def _code(self, value: Any) -> list[bytes]:
        if isinstance(value, types.ModuleType):
            return [value.__name__.encode()]
        if isinstance(value, functools.partial):
            return [self.value((value.func, value.args, value.keywords))]
        if isinstance(value, types.MethodType | types.BuiltinMethodType | types.MethodWrapperType):
            receiver = value.__self__
            if isinstance(receiver, list | dict | set):  # as in `queue.pop`
                return [name_of(value).encode(), self.variables(receiver, {"": receiver})]
            return [name_of(value).encode(), self.value(receiver)]
        if isinstance(value, types.CodeType):
            return [value.co_code, self.value((value.co_consts, value.co_names))]
        if isinstance(value, types.FunctionType):
            return [self._name(value).encode(), *self._captured(value)]
        if isinstance(value, types.MethodDescriptorType) or (
            callable(value) and is_importable(value)
        ):
            return [name_of(value).encode()]
        return []

    def _name(self, function: types.FunctionType) -> str:
        return name_of(function)

    def _captured(self, function: types.FunctionType) -> Iterable[bytes]:
        """A lambda at the top level of a script captures its loop variables as globals."""
        code, is_named = function.__code__, is_importable(function)
        if is_named and is_library(function.__module__):
            return
        yield self.variables(function, {"": (function.__defaults__, function.__kwdefaults__)})
        if is_named:
            return
        used = variables_of(function)
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            yield self.variables(cell, {"": used.pop(name, None)})
        if code.co_name == "<lambda>":
            self.lambdas.append(code)
            yield self.value(code)
            yield self.variables(function.__globals__, used)

    def _object(self, value: Any) -> list[bytes]:
        kind: Any = type(value)
        descriptors = _descriptors(kind)
        is_own, found = not is_library(kind.__module__), _attributes(descriptors, value)
        is_pure = kind.__new__ is object.__new__  # else it has state that no attribute shows
        if fields_of(kind) is not None or (is_own and is_pure):
            if not callable(value) and value.__class__ is kind:  # else `_parts` asks each object
                self._records[id(kind)] = descriptors
            return [self.variables(value, found, is_all=True)]
        if _is_plain(value):
            return [bytes(encode_argument(self._labelled(value), ""))]
        if isinstance(value, io.BytesIO | io.StringIO) and not value.closed:
            return [self.variables(value, {"": value.getvalue()})]
        if _has_equality(kind) and (content := of_whole_content(value)):
            return [self.variables(value, {"": content})]
        if is_own:
            return [*self._unknown(value), self.variables(value, found, is_all=True)]
        return [*self._unknown(value), self._public_state(value, found)]

    def _public_state(self, value: Any, found: dict[str, Any]) -> bytes:
        """A library's private attributes and helper objects are connections and caches, as a rule."""
        if self._library_depth >= _LIBRARY_DEPTH_MAX:
            return b""
        public = {
            name: one
            for name, one in found.items()
            if name[:1] != "_" and (_has_equality(type(one)) or one is None)
        }
        if isinstance(value, io.IOBase) and isinstance(path := getattr(value, "name", 0), str):
            public = {"name": Path(path).name}  # the folder differs between attempts
        self._library_depth += 1
        state = self.variables(value, public, is_all=True)
        self._library_depth -= 1
        return state

    def _unknown(self, value: object) -> list[bytes]:
        if not self._library_depth:
            self.opaque.append(value)
        return []

    def variables(self, owner: object, values: Mapping[str, Any], *, is_all: bool = False) -> bytes:
        """Digest named values without the changes that steps made. `is_all`: the owner has no others."""
        changed = _changes().by_owner.get(id(owner), {})
        _, before = self._before.get(id(owner), (None, None))
        found: _Digests = {}
        outer, self._containers = self._containers, {}
        for name in sorted({*values, *changed, *(before or ())} if is_all else values):
            now = self.value(values[name]) if name in values else _ABSENT
            after, original = changed.get(name, (now, now))
            found[name] = original if now == after else now
            if before is not None and found[name] != before.get(name, _ABSENT):
                found[name] = before.get(name, _ABSENT)
                _changes().note(owner, name, after=now, before=found[name])
        self._containers = outer
        _, known = self.owners.get(id(owner), (None, {}))
        self.owners[id(owner)] = owner, known | found  # a remembered table may share `known`
        return digest(
            *(name.encode() + b"=" + one for name, one in found.items() if one != _ABSENT)
        )


class _TranslatingWalk(_Walk):
    """Sees the lambdas as another Python does. No remembered table holds a function."""

    def __init__(self, translation: Translation) -> None:
        super().__init__({})
        self._translation = translation

    def value(self, value: Any) -> bytes:
        if type(value) is types.CodeType:
            value = self._translation.get(value, value)
        if type(value) is not Compiled:
            return super().value(value)
        kind = name_of(types.CodeType).encode()
        return digest(kind, value.code, self.value((value.constants, value.names)))

    def _name(self, function: types.FunctionType) -> str:
        return TranslatedWalk(self._translation).name(function)


class _AgentWalk(_Walk):
    """Reads a long list as whole columns, because no second pass looks for changed rows."""

    def _remembered(self, value: Any) -> bytes | None:
        if type(value) is list and len(value) >= _COLUMN_ITEMS_MIN:
            columns = Columns(labelled=self._labelled, attributes=_records, elements=self._elements)
            with contextlib.suppress(Exception):  # the walk handles what is not plain data
                return digest(*columns.encoded(value, _DEPTH_MAX - self._depth))
        return super()._remembered(value)
